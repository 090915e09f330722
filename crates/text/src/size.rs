//! Numbers of bytes.

use alloc::format;
use alloc::string::{String, ToString};

use crate::parse_milli;

const UNITS: [(&str, u32); 4] = [("TiB", 40), ("GiB", 30), ("MiB", 20), ("KiB", 10)];

/// Parses a size like `512`, `512KiB` or `1.5G`. Units are powers of 1024, or of 1000 for KB, MB and so on.
#[must_use]
pub fn parse_bytes(text: &str) -> Option<u64> {
    let text = text.trim();
    let (number, unit) =
        text.split_at(text.find(|c: char| !c.is_ascii_digit() && c != '.').unwrap_or(text.len()));
    let unit: u128 = match unit.trim_start() {
        "" | "B" => return number.parse().ok(),
        "K" | "k" | "KiB" | "Ki" => 1 << 10,
        "M" | "m" | "MiB" | "Mi" => 1 << 20,
        "G" | "g" | "GiB" | "Gi" => 1 << 30,
        "T" | "t" | "TiB" | "Ti" => 1 << 40,
        "KB" | "kB" => 1_000,
        "MB" => 1_000_000,
        "GB" => 1_000_000_000,
        "TB" => 1_000_000_000_000,
        _ => return None,
    };
    (u128::from(parse_milli(number, u64::MAX)?) * unit / 1_000).try_into().ok()
}

/// Rounds a size to a tenth of its largest unit: `1.5 KiB`, `100 MiB`.
#[must_use]
pub fn text_of_bytes(bytes: u64) -> String {
    // From 1023.95 of the next smaller unit on, that one would show 1024.
    let fitting = UNITS.into_iter().find(|(_, bits)| bytes >= (1 << bits) - (1 << (bits - 10)) / 20);
    let Some((unit, bits)) = fitting else { return format!("{bytes} B") };
    match (u128::from(bytes) * 10 + (1 << (bits - 1))) >> bits {
        tenths if tenths % 10 == 0 => format!("{} {unit}", tenths / 10),
        tenths => format!("{}.{} {unit}", tenths / 10, tenths % 10),
    }
}

/// Writes a size as [`parse_bytes`] reads it, in the largest unit that is exact: `640MiB`.
#[must_use]
pub fn exact_size(bytes: u64) -> String {
    let unit = UNITS.into_iter().find(|(_, bits)| bytes > 0 && bytes.trailing_zeros() >= *bits);
    unit.map_or_else(|| bytes.to_string(), |(name, bits)| format!("{}{name}", bytes >> bits))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_size_may_have_decimals() {
        for (text, bytes) in [("512", 512), ("1.5G", 3 << 29), (" 2 MiB ", 2 << 20), ("0.25KB", 250)] {
            assert_eq!(parse_bytes(text), Some(bytes), "{text}");
        }
        for text in ["", "G", "1.5", "1,5G", "-1M", "1.G", "1.2.3G", "1e3", "99999999999T"] {
            assert_eq!(parse_bytes(text), None, "{text}");
        }
    }

    #[test]
    fn a_size_is_rounded_or_exact() {
        let sizes = [0, 1_023, 1_536, (1 << 20) - 1, 2_090_000, 104_857_600, u64::MAX];
        let rounded = ["0 B", "1023 B", "1.5 KiB", "1 MiB", "2 MiB", "100 MiB", "16777216 TiB"];
        assert_eq!(sizes.map(text_of_bytes), rounded);
        assert_eq!(sizes.map(|bytes| parse_bytes(&exact_size(bytes))), sizes.map(Some));
        assert_eq!(exact_size(640 << 20), "640MiB");
    }
}
