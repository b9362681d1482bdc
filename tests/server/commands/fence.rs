//! `LOCK.FENCE`: which tokens are live.

use crate::support::Server;
use redis::Value;

/// No background work runs during a script, so each command must check the deadline itself.
#[test]
fn from_the_deadline_on_every_command_treats_the_hold_as_ended() {
    let script = "
        local token = redis.call('LOCK.ACQUIRE', KEYS[1], 'alice', 60000)
        local was_live = redis.call('LOCK.FENCE', KEYS[1], token)
        redis.call('LOCK.EXTEND', KEYS[1], 'alice', 20, 'EXACT')
        for _ = 1, 10000000 do
          if redis.call('LOCK.FENCE', KEYS[1], token) == 0 then break end
        end
        return {
          was_live,
          redis.call('EXISTS', KEYS[1]),
          redis.call('LOCK.FENCE', KEYS[1]) or 'nil',
          redis.call('LOCK.EXTEND', KEYS[1], 'alice', 1000),
          redis.call('LOCK.EXTEND', KEYS[1], 'alice', 1000, 'RAISE', token) or 'nil',
          redis.call('LOCK.RELEASE', KEYS[1], 'alice'),
          string.sub(redis.pcall('LOCK.GUARD', KEYS[1], token, 'SET', KEYS[2], 'late').err, 1, 5),
          redis.call('LOCK.ACQUIRE', KEYS[1], 'alice', 60000) > token and 'granted' or 'not granted',
        }";
    let server = Server::start();
    let text = |text: &str| Value::BulkString(text.into());
    let expected = [
        Value::Int(1),
        Value::Int(1),
        text("nil"),
        Value::Int(0),
        text("nil"),
        Value::Int(0),
        text("STALE"),
        text("granted"),
    ];
    let reply = server.client().call(&["EVAL", script, "2", "k", "other"]);
    assert_eq!(reply, Value::Array(expected.to_vec()));
}
