//! Code that was written for a released version of this crate still compiles.

use std::panic::{RefUnwindSafe, UnwindSafe};

use rollcall_agent::{Call, DeviceKey};

const fn assert_unwind_safe<T: UnwindSafe + RefUnwindSafe>() {}

// A private field can remove these traits, which `catch_unwind` requires.
const _: () = {
    assert_unwind_safe::<Call>();
    assert_unwind_safe::<DeviceKey>();
};
