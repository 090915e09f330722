//! Where the records lie in [`crate::OVERFLOW`]. The file can have the whole output of each item, so readers take one record at a time.

use std::collections::BTreeMap;
use std::io::{self, BufRead, Read as _};
use std::ops::Range;

use crate::record::{BEGIN, END};

/// Bytes of a line that are looked at.
const HEAD_BYTES: u64 = 32;

/// The bytes of the last complete record of each item.
///
/// # Errors
/// Those of reading.
pub fn record_ranges(mut file: impl BufRead) -> io::Result<BTreeMap<u32, Range<u64>>> {
    let (mut ranges, mut head) = (BTreeMap::new(), Vec::new());
    let (mut offset, mut open) = (0, None);
    loop {
        let start = offset;
        head.clear();
        offset += file.by_ref().take(HEAD_BYTES).read_until(b'\n', &mut head)? as u64;
        if head.is_empty() {
            return Ok(ranges);
        }
        if !head.ends_with(b"\n") {
            offset += file.skip_until(b'\n')? as u64;
        }
        if let Some(number) = head.strip_prefix(BEGIN.as_bytes()) {
            let number = str::from_utf8(number).ok().and_then(|text| text.trim_end().parse::<u32>().ok());
            open = number.map(|number| (number, start));
        } else if head.starts_with(END)
            && let Some((number, start)) = open.take()
        {
            ranges.insert(number, start..offset);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Record;

    #[test]
    fn each_range_is_the_last_record_of_its_item() {
        let record = |number, stdout: &[u8]| Record { number, stdout: stdout.into(), ..Record::default() };
        let long = [&[b'x'; HEAD_BYTES as usize][..], b"::item 9\n::end {}\n"].concat();
        let records = [record(2, b"old"), record(1, &long), record(2, b"::item 1\n")];
        let mut file = records.iter().flat_map(Record::to_bytes).collect::<Vec<_>>();
        file.extend(b"::item 3\ncut");
        let ranges = record_ranges(&file[..]).unwrap();
        let bytes = |range: &Range<u64>| file[range.start as usize..range.end as usize].to_vec();
        assert_eq!(
            ranges.values().map(bytes).collect::<Vec<_>>(),
            [records[1].to_bytes(), records[2].to_bytes()]
        );
    }
}
