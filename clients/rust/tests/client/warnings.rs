//! Collects the warnings of one thread, because all tests share the logger.

use std::cell::RefCell;

thread_local!(static TEXT: RefCell<String> = const { RefCell::new(String::new()) });

struct Logger;

impl log::Log for Logger {
    fn enabled(&self, _: &log::Metadata<'_>) -> bool {
        true
    }

    fn log(&self, record: &log::Record<'_>) {
        // A thread that ends may have dropped its text.
        let _ = TEXT.try_with(|text| *text.borrow_mut() += &record.args().to_string());
    }

    fn flush(&self) {}
}

/// Returns the result of the call, and what it has logged on this thread.
pub fn with_warnings<T>(call: impl FnOnce() -> T) -> (T, String) {
    let _ = log::set_logger(&Logger);
    log::set_max_level(log::LevelFilter::Warn);
    TEXT.take();
    (call(), TEXT.take())
}
