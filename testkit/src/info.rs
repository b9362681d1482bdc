//! Parses the reply of `LOCK.INFO`.

use super::Client;
use redis::Value;

/// Returns a field of a map. In RESP2, a map is a flat list of names and values.
pub fn field<'a>(map: &'a Value, name: &str) -> &'a Value {
    let Value::Array(parts) = map else { panic!("not a map: {map:?}") };
    let mut pairs = parts.as_chunks::<2>().0.iter();
    let found = pairs.find(|pair| pair[0] == Value::BulkString(name.into()));
    &found.unwrap_or_else(|| panic!("no field {name}: {map:?}"))[1]
}

/// Returns the integer in a field of a map.
pub fn integer(map: &Value, name: &str) -> i64 {
    match field(map, name) {
        Value::Int(number) => *number,
        other => panic!("{name} is {other:?}"),
    }
}

/// Returns a field of a LOCK.INFO reply, if the field contains a list.
pub fn list<'a>(map: &'a Value, name: &str) -> &'a [Value] {
    match field(map, name) {
        Value::Array(values) => values,
        other => panic!("{name} is {other:?}"),
    }
}

impl Client {
    /// Returns the reply of `LOCK.INFO`.
    pub fn lock_info(&mut self, key: &str) -> Value {
        self.call(&["LOCK.INFO", key])
    }

    /// Returns the remaining lease of the first holder, in milliseconds.
    pub fn left_ms(&mut self, key: &str) -> i64 {
        let info = self.lock_info(key);
        integer(list(&info, "held-by").first().expect("a holder"), "ttl-ms")
    }
}
