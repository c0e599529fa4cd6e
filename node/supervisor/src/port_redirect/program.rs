//! The BPF program that redirects a `bind` of port `from` to port `to`. `direct` records that the
//! process has bound `to` itself, and `confined` that its sandbox (Landlock) forbids `from`. The
//! program is short enough to need no compiler:
//!
//! ```text
//! if type == the socket type of the protocol {
//!     if port == to { direct = 1 }
//!     if port == from {
//!         if direct == 0 { port = to; return ALLOW }
//!         if confined { return EACCES }
//!     }
//! }
//! return ALLOW
//! ```

use std::os::fd::RawFd;

use fleet_model::port::Protocol;

use crate::{PortRedirect, sys::bpf::Instruction};

// Opcodes (RFC 9669).
const LOAD_WIDE: u8 = 0x18;
const LOAD_U32: u8 = 0x61;
const LOAD_U8: u8 = 0x71;
const STORE_U32: u8 = 0x63;
const STORE_CONSTANT_U8: u8 = 0x72;
const MOVE_CONSTANT: u8 = 0xb7;
const JUMP_NOT_EQUAL: u8 = 0x55;
const CALL: u8 = 0x85;
const EXIT: u8 = 0x95;

// Registers. The argument of the program is a `struct bpf_sock_addr`.
const RESULT: u8 = 0;
const ARGUMENT: u8 = 1;
const SCRATCH: u8 = 2;
const FLAGS: u8 = 3;

// Offsets in `struct bpf_sock_addr`.
const USER_PORT: i16 = 24;
const SOCKET_TYPE: i16 = 32;

// Offset in the map's value.
const DIRECT: i16 = 0;

const PSEUDO_MAP_VALUE: u8 = 2;
/// `bpf_set_retval`. Every kernel whose Landlock restricts ports has it.
const SET_RETVAL: i32 = 187;
const DENY: i32 = 0;
const ALLOW: i32 = 1;

/// `flags` is the BPF map that stores `direct`.
pub(super) fn assemble(ports: PortRedirect, confined: bool, flags: RawFd) -> Vec<Instruction> {
    let (from, to) = (i32::from(ports.from.to_be()), i32::from(ports.to.to_be()));
    let set_direct = encode(STORE_CONSTANT_U8, FLAGS, 0, DIRECT, 1);
    let exit = encode(EXIT, 0, 0, 0, 0);

    let rewrite = [
        assign(SCRATCH, to),
        encode(STORE_U32, ARGUMENT, SCRATCH, USER_PORT, 0),
        exit,
    ];
    let mut fixed_port = vec![encode(LOAD_U8, SCRATCH, FLAGS, DIRECT, 0)];
    fixed_port.extend(if_equal(SCRATCH, 0, &rewrite));
    if confined {
        fixed_port.extend([
            assign(ARGUMENT, -libc::EACCES),
            encode(CALL, 0, 0, 0, SET_RETVAL),
            assign(RESULT, DENY),
        ]);
    }

    let mut same_type = vec![encode(LOAD_U32, SCRATCH, ARGUMENT, USER_PORT, 0)];
    same_type.extend(if_equal(SCRATCH, to, &[set_direct]));
    same_type.extend(if_equal(SCRATCH, from, &fixed_port));

    let mut program = vec![
        assign(RESULT, ALLOW),
        // A 64-bit load is encoded as two instructions.
        encode(LOAD_WIDE, FLAGS, PSEUDO_MAP_VALUE, 0, flags),
        Instruction::default(),
        encode(LOAD_U32, SCRATCH, ARGUMENT, SOCKET_TYPE, 0),
    ];
    let socket_type = match ports.protocol {
        Protocol::Tcp => libc::SOCK_STREAM,
        Protocol::Udp => libc::SOCK_DGRAM,
    };
    program.extend(if_equal(SCRATCH, socket_type, &same_type));
    program.push(exit);
    program
}

fn assign(register: u8, value: i32) -> Instruction {
    encode(MOVE_CONSTANT, register, 0, 0, value)
}

fn if_equal(register: u8, value: i32, body: &[Instruction]) -> Vec<Instruction> {
    let skip = encode(JUMP_NOT_EQUAL, register, 0, body.len() as i16, value);
    [&[skip], body].concat()
}

fn encode(opcode: u8, destination: u8, source: u8, offset: i16, constant: i32) -> Instruction {
    let registers = if cfg!(target_endian = "little") {
        source << 4 | destination
    } else {
        destination << 4 | source
    };
    let mut bytes = [opcode, registers, 0, 0, 0, 0, 0, 0];
    bytes[2..4].copy_from_slice(&offset.to_ne_bytes());
    bytes[4..].copy_from_slice(&constant.to_ne_bytes());
    bytes
}
