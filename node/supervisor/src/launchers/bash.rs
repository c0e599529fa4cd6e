//! Reads which traps a running bash has.
//!
//! With a trap for `EXIT`, bash catches every terminating signal, so its signal masks are the same
//! with and without a trap for SIGTERM. But it exports its table of traps, for loadable builtins.

use std::{
    fs::{self, File},
    io::Read as _,
    os::unix::fs::FileExt as _,
};

/// Several times the size of bash. The file belongs to the app, so it can be anything.
const MAX_PROGRAM_BYTES: u64 = 8 << 20;

/// Whether the process has a trap for one of `signals`. Returns `None` if it is not a dynamically
/// linked 64-bit bash, or if its memory cannot be read.
pub(super) fn has_trap(pid: u32, signals: [i32; 2]) -> Option<bool> {
    const AT_ENTRY: usize = 9;
    let mut elf = Vec::new();
    let program = File::open(format!("/proc/{pid}/exe")).ok()?;
    program.take(MAX_PROGRAM_BYTES).read_to_end(&mut elf).ok()?;
    // The entry point in memory and that in the file differ by the load address.
    let vector = fs::read(format!("/proc/{pid}/auxv")).ok()?;
    let entry = vector
        .chunks(16)
        .find(|it| number(it, 0, 8) == Some(AT_ENTRY))?;
    let base = number(entry, 8, 8)?.checked_sub(number(&elf, 24, 8)?)?;
    let address = base.checked_add(symbol(&elf, b"trap_list\0")?)?;
    // It has a pointer for `EXIT` and for each signal, which is null without a trap.
    let mut table = [0; 8 * 65];
    let memory = File::open(format!("/proc/{pid}/mem")).ok()?;
    memory
        .read_exact_at(&mut table, address.try_into().ok()?)
        .ok()?;
    let trap = |signal: i32| number(&table, 8 * usize::try_from(signal).ok()?, 8);
    Some(signals.into_iter().any(|signal| trap(signal) != Some(0)))
}

/// Returns the address of a dynamic symbol in a little-endian ELF64 file; see elf(5).
fn symbol(elf: &[u8], name: &[u8]) -> Option<usize> {
    const SHT_DYNSYM: usize = 11;
    if !elf.starts_with(b"\x7fELF\x02\x01") {
        return None;
    }
    let mut sections = elf.get(number(elf, 40, 8)?..)?.chunks(64);
    let content = |header: &[u8]| {
        elf.get(number(header, 24, 8)?..)?
            .get(..number(header, 32, 8)?)
    };
    let symbols = sections
        .clone()
        .find(|it| number(it, 4, 4) == Some(SHT_DYNSYM))?;
    let names = content(sections.nth(number(symbols, 40, 4)?)?)?;
    content(symbols)?.chunks(24).find_map(|symbol| {
        let is_wanted = names.get(number(symbol, 0, 4)?..)?.starts_with(name);
        number(symbol, 8, 8).filter(|_| is_wanted)
    })
}

fn number(bytes: &[u8], at: usize, length: usize) -> Option<usize> {
    let bytes = bytes.get(at..at + length)?.iter();
    Some(bytes.rfold(0, |high, low| (high << 8) | usize::from(*low)))
}
