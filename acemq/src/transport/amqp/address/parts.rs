//! The parts of an address, decoded. Errors say why not, and never hold the part itself.

use percent_encoding::percent_decode_str;

/// The path's only segment, decoded; `/` where there is none.
pub(crate) fn virtual_host(path: &str) -> Result<String, String> {
    match path.strip_prefix('/').unwrap_or(path) {
        "" => Ok("/".to_owned()),
        segment if segment.contains('/') => {
            Err("its path has more than one segment; write / in a virtual host as %2f".to_owned())
        }
        segment => {
            let name = decode("virtual host", segment)?;
            if name.len() > 255 {
                return Err(format!(
                    "its virtual host is {} bytes long; the maximum is 255",
                    name.len()
                ));
            }
            Ok(name)
        }
    }
}

pub(crate) fn decode(what: &str, text: &str) -> Result<String, String> {
    let is_escape = |rest: &str| rest.bytes().take(2).filter(u8::is_ascii_hexdigit).count() == 2;
    if !text.split('%').skip(1).all(is_escape) {
        return Err(format!("its {what} has an invalid percent escape; write % as %25"));
    }
    match percent_decode_str(text).decode_utf8() {
        Ok(decoded) => Ok(decoded.into_owned()),
        Err(_) => Err(format!("its {what} is not UTF-8 once decoded")),
    }
}
