//! Changes protobuf as a tree: bytes that are changed blindly hardly ever fit the lengths around them again.

use libfuzzer_sys::fuzzer_mutate;

/// A message as fields in order: what they are called is not known, nor needed.
#[derive(Clone)]
struct Field {
    number: u64,
    value: Value,
}

#[derive(Clone)]
enum Value {
    Varint(u64),
    /// Of 4 or 8 bytes.
    Fixed(Vec<u8>),
    /// A text, packed numbers, or anything else that reads as no message.
    Bytes(Vec<u8>),
    Message(Vec<Field>),
}

/// Deeper than any model nests.
const MAX_DEPTH: usize = 24;
/// Numbers that mean something: types, versions, sizes, and the ends of ranges.
const NUMBERS: [u64; 14] =
    [0, 1, 2, 3, 7, 8, 9, 10, 11, 16, 255, i32::MAX as u64, i64::MAX as u64, i64::MIN as u64];

/// As [`libfuzzer_sys::fuzz_mutator`] asks: changes `data[..size]` and returns its new size, at most `most`.
pub fn mutate(data: &mut [u8], size: usize, most: usize, seed: u32) -> usize {
    let mut dice = Dice(u64::from(seed));
    let Some(mut message) = fields(&data[..size], 0).filter(|message| !message.is_empty()) else {
        return fuzzer_mutate(data, size, most);
    };
    if dice.below(16) == 0 {
        return fuzzer_mutate(data, size, most);
    }
    let all = message.clone();
    for _ in 0..=dice.below(3) {
        let at = dice.below(count(&message));
        change(&mut message, at, &all, &mut dice);
    }
    let mut bytes = Vec::with_capacity(size);
    write(&message, &mut bytes);
    if bytes.len() > most {
        return fuzzer_mutate(data, size, most);
    }
    data[..bytes.len()].copy_from_slice(&bytes);
    bytes.len()
}

/// SplitMix64.
struct Dice(u64);

impl Dice {
    fn below(&mut self, end: usize) -> usize {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mut mixed = (self.0 ^ (self.0 >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        ((mixed ^ (mixed >> 31)) % end.max(1) as u64) as usize
    }
}

/// Number of fields, those of messages inside included.
fn count(message: &[Field]) -> usize {
    let inner = |field: &Field| match &field.value {
        Value::Message(inner) => count(inner),
        _ => 0,
    };
    message.iter().map(|field| 1 + inner(field)).sum()
}

/// The field that is number `at` of all, and nothing if there are fewer.
fn nth<'m>(message: &'m [Field], at: &mut usize) -> Option<&'m Field> {
    for field in message {
        if *at == 0 {
            return Some(field);
        }
        *at -= 1;
        if let Value::Message(inner) = &field.value
            && let Some(found) = nth(inner, at)
        {
            return Some(found);
        }
    }
    None
}

/// Changes the field that is number `at`. `all` is the whole message as it was.
fn change(message: &mut Vec<Field>, mut at: usize, all: &[Field], dice: &mut Dice) {
    for index in 0..message.len() {
        if at == 0 {
            return change_here(message, index, all, dice);
        }
        at -= 1;
        if let Value::Message(inner) = &mut message[index].value {
            let inside = count(inner);
            if at < inside {
                return change(inner, at, all, dice);
            }
            at -= inside;
        }
    }
}

fn change_here(message: &mut Vec<Field>, index: usize, all: &[Field], dice: &mut Dice) {
    match dice.below(10) {
        0 => drop(message.remove(index)),
        1 => message.insert(index, message[index].clone()),
        2 => {
            let other = dice.below(message.len());
            message.swap(index, other);
        }
        // What stands elsewhere, by preference under the same number.
        3..=5 => {
            let number = message[index].number;
            for _ in 0..8 {
                let other = nth(all, &mut dice.below(count(all)));
                if let Some(other) = other.filter(|other| other.number == number) {
                    message[index].value = other.value.clone();
                    return;
                }
            }
        }
        _ => match &mut message[index].value {
            Value::Varint(number) => {
                *number = match dice.below(4) {
                    0 => number.wrapping_add(1),
                    1 => number.wrapping_sub(1),
                    2 => NUMBERS[dice.below(NUMBERS.len())],
                    _ => dice.below(64) as u64,
                }
            }
            Value::Fixed(bytes) => {
                let size = bytes.len();
                fuzzer_mutate(bytes, size, size);
            }
            Value::Bytes(bytes) => {
                let size = bytes.len();
                bytes.resize(size + 16, 0);
                let size = fuzzer_mutate(bytes, size, size + 16);
                bytes.truncate(size);
            }
            Value::Message(inner) => {
                let at = dice.below(count(inner));
                change(inner, at, all, dice);
            }
        },
    }
}

/// Reads a message; none if the bytes are no message, or one that would be written otherwise.
fn fields(mut bytes: &[u8], depth: usize) -> Option<Vec<Field>> {
    let whole = bytes;
    let mut message = Vec::new();
    while !bytes.is_empty() {
        let key = varint(&mut bytes)?;
        let number = key >> 3;
        if number == 0 || depth > MAX_DEPTH {
            return None;
        }
        let value = match key & 7 {
            0 => Value::Varint(varint(&mut bytes)?),
            1 => Value::Fixed(taken(&mut bytes, 8)?.to_vec()),
            5 => Value::Fixed(taken(&mut bytes, 4)?.to_vec()),
            2 => {
                let size = usize::try_from(varint(&mut bytes)?).ok()?;
                let inner = taken(&mut bytes, size)?;
                match fields(inner, depth + 1).filter(|fields| !fields.is_empty()) {
                    Some(fields) => Value::Message(fields),
                    None => Value::Bytes(inner.to_vec()),
                }
            }
            _ => return None,
        };
        message.push(Field { number, value });
    }
    let mut again = Vec::with_capacity(whole.len());
    write(&message, &mut again);
    (again == whole).then_some(message)
}

fn taken<'b>(bytes: &mut &'b [u8], size: usize) -> Option<&'b [u8]> {
    let (first, rest) = bytes.split_at_checked(size)?;
    *bytes = rest;
    Some(first)
}

fn varint(bytes: &mut &[u8]) -> Option<u64> {
    let mut value = 0;
    for shift in (0..64).step_by(7) {
        let byte = taken(bytes, 1)?[0];
        value |= u64::from(byte & 0x7f) << shift;
        if byte < 0x80 {
            return Some(value);
        }
    }
    None
}

fn put_varint(mut value: u64, out: &mut Vec<u8>) {
    while value >= 0x80 {
        out.push(value as u8 | 0x80);
        value >>= 7;
    }
    out.push(value as u8);
}

fn write(message: &[Field], out: &mut Vec<u8>) {
    let key = |number: u64, kind: u64, out: &mut Vec<u8>| put_varint(number << 3 | kind, out);
    for Field { number, value } in message {
        match value {
            Value::Varint(value) => {
                key(*number, 0, out);
                put_varint(*value, out);
            }
            Value::Fixed(bytes) => {
                key(*number, if bytes.len() == 8 { 1 } else { 5 }, out);
                out.extend_from_slice(bytes);
            }
            Value::Bytes(bytes) => {
                key(*number, 2, out);
                put_varint(bytes.len() as u64, out);
                out.extend_from_slice(bytes);
            }
            Value::Message(fields) => {
                let mut bytes = Vec::new();
                write(fields, &mut bytes);
                key(*number, 2, out);
                put_varint(bytes.len() as u64, out);
                out.extend_from_slice(&bytes);
            }
        }
    }
}
