//! The key hash shared by the AceMQ libraries.

/// Maps a key to one of `count` partitions. If `count` is not a power of two, only the Java library
/// computes the same result.
#[must_use]
pub fn partition_of(key: &str, count: u32) -> u32 {
    if count <= 1 {
        return 0;
    }
    // Matches Java's `Math.floorMod` on a signed 32-bit hash.
    let hash = i64::from(fnv1a(key.as_bytes()).cast_signed());
    let partition = hash.rem_euclid(i64::from(count));
    // The remainder is below `count`, so it fits.
    u32::try_from(partition).unwrap_or_default()
}

/// 32-bit FNV-1a.
fn fnv1a(bytes: &[u8]) -> u32 {
    const OFFSET_BASIS: u32 = 0x811c_9dc5;
    const PRIME: u32 = 0x0100_0193;
    bytes.iter().fold(OFFSET_BASIS, |hash, byte| (hash ^ u32::from(*byte)).wrapping_mul(PRIME))
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use serde_json::Value;

    use super::*;

    #[test]
    fn partition_hash_matches_interop_vectors() {
        let vectors: Value =
            serde_json::from_str(include_str!("../../tests/vectors/partition.json")).unwrap();
        let cases = vectors["cases"].as_array().unwrap();
        assert!(cases.len() > 10);
        for case in cases {
            let key = case["key"].as_str().unwrap();
            assert_eq!(format!("{:08x}", fnv1a(key.as_bytes())), case["hash"], "{key:?}");
            for (count, partition) in case["partitions"].as_object().unwrap() {
                let found = partition_of(key, count.parse().unwrap());
                assert_eq!(u64::from(found), partition.as_u64().unwrap(), "{key:?} of {count}");
            }
        }
    }

    proptest! {
        #[test]
        fn partition_is_deterministic_and_in_range(key in "\\PC{0,40}", count in 0_u32..=2_000) {
            let partition = partition_of(&key, count);
            prop_assert!(partition < count.max(1));
            prop_assert_eq!(partition, partition_of(&key, count));
            if count.is_power_of_two() {
                prop_assert_eq!(partition, fnv1a(key.as_bytes()) % count);
            }
        }
    }
}
