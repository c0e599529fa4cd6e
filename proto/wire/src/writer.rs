//! Writes the protobuf wire format.

/// How a value is encoded.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    Varint,
    Fixed64,
    Bytes,
    Message,
}

/// The buffer of a message that is being encoded.
#[derive(Debug, Default)]
pub struct Writer {
    bytes: Vec<u8>,
    /// The number and offset of each field of the messages that are not finished yet.
    fields: Vec<(u32, usize)>,
    pub(crate) is_for_hash: bool,
}

impl Writer {
    /// Whether `#[wire(unhashed)]` values are left out.
    #[must_use]
    pub fn is_for_hash(&self) -> bool {
        self.is_for_hash
    }

    pub fn varint(&mut self, mut value: u64) {
        while value >= 0x80 {
            self.bytes.push(value as u8 | 0x80);
            value >>= 7;
        }
        self.bytes.push(value as u8);
    }

    pub fn bytes(&mut self, bytes: &[u8]) {
        self.bytes.extend_from_slice(bytes);
    }

    /// Writes a field that is a message. `fields` writes its fields, in any order.
    pub fn message(&mut self, number: u32, fields: impl FnOnce(&mut Self)) {
        self.field(number, Kind::Message, fields);
    }

    /// Writes a field, even if it is zero or empty.
    pub(crate) fn field(&mut self, number: u32, kind: Kind, payload: impl FnOnce(&mut Self)) {
        let (start, first_field) = self.begin(number, kind);
        payload(self);
        self.end(kind, start, first_field);
    }

    /// Writes a field unless it is zero or empty.
    pub(crate) fn nonzero_field(
        &mut self,
        number: u32,
        kind: Kind,
        payload: impl FnOnce(&mut Self),
    ) {
        let before = self.bytes.len();
        let (start, first_field) = self.begin(number, kind);
        payload(self);
        let is_zero = match kind {
            Kind::Varint | Kind::Fixed64 => self.bytes[start..].iter().all(|byte| *byte == 0),
            Kind::Bytes | Kind::Message => self.bytes.len() == start,
        };
        if is_zero {
            self.bytes.truncate(before);
            self.fields.truncate(first_field - 1);
        } else {
            self.end(kind, start, first_field);
        }
    }

    pub(crate) fn finish(mut self) -> Vec<u8> {
        self.sort_fields(0);
        self.bytes
    }

    /// Writes the key (field number and wire type). Returns the offset of the payload in `bytes`,
    /// and the index in `fields` at which the fields nested in the payload will start.
    fn begin(&mut self, number: u32, kind: Kind) -> (usize, usize) {
        self.fields.push((number, self.bytes.len()));
        let wire_type = match kind {
            Kind::Varint => 0,
            Kind::Fixed64 => 1,
            Kind::Bytes | Kind::Message => 2,
        };
        self.varint(u64::from(number) << 3 | wire_type);
        (self.bytes.len(), self.fields.len())
    }

    /// Puts the length in front of the payload, if its kind has one.
    fn end(&mut self, kind: Kind, start: usize, first_field: usize) {
        if matches!(kind, Kind::Bytes | Kind::Message) {
            self.sort_fields(first_field);
            let end = self.bytes.len();
            self.varint((end - start) as u64);
            let prefix = self.bytes.len() - end;
            self.bytes[start..].rotate_right(prefix);
        }
    }

    /// Finishes the innermost message, whose entries in `fields` start at `first_field`, by sorting
    /// its fields by number. They can be out of order because `#[wire(flatten)]` writes the fields
    /// of a nested value into the enclosing message.
    fn sort_fields(&mut self, first_field: usize) {
        let fields = &self.fields[first_field..];
        if !fields.is_sorted() {
            let start = fields[0].1;
            let unsorted = self.bytes.split_off(start);
            let ends = fields[1..].iter().map(|(_, offset)| offset - start);
            let mut ranges: Vec<_> = (fields.iter().zip(ends.chain([unsorted.len()])))
                .map(|((number, offset), end)| (*number, offset - start, end))
                .collect();
            ranges.sort_unstable();
            for (_, from, to) in ranges {
                self.bytes.extend_from_slice(&unsorted[from..to]);
            }
        }
        self.fields.truncate(first_field);
    }
}
