#[derive(serde::Serialize, serde::Deserialize)]
struct Diagnosed(String);

impl Event for Diagnosed {
    const EXCHANGE: &str = "clinic";
    const TYPE: &str = "patient.diagnosed";
    acemq::confidential!(Diagnosed);
}
