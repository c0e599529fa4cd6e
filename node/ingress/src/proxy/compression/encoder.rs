//! The encoders. Each has up to a megabyte of tables, so they are reused and limited in number.

use std::{cell::RefCell, io};

use flate2::{Compress, Compression, FlushCompress, Status};
use tokio::sync::{Semaphore, SemaphorePermit};
use zstd::stream::raw::{self, CParameter, InBuffer, Operation as _, OutBuffer};

/// After this much input, other requests get their turn.
pub(super) const BYTES_PER_TURN: usize = 256 << 10;
/// Further responses are sent as they are.
static PERMITS: Semaphore = Semaphore::const_new(256);
const MAX_IDLE_PER_THREAD: usize = 4;
/// Level 1 of zlib-rs compresses much less than that of zlib, which is the default of nginx.
const GZIP_LEVEL: u32 = 2;
const ZSTD_LEVEL: i32 = 1;
const ZSTD_WINDOW_LOG: u32 = 17;
const MIN_SPACE: usize = 4096;

thread_local! {
    static IDLE: RefCell<[Vec<State>; 2]> = RefCell::default();
}

/// The later one is preferred.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(in crate::proxy) enum Coding {
    Gzip,
    Zstd,
}

impl Coding {
    pub(super) fn name(self) -> &'static str {
        ["gzip", "zstd"][self as usize]
    }
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Step {
    Continue,
    Flush,
    Finish,
}

enum State {
    Gzip(Compress),
    Zstd(raw::Encoder<'static>),
}

pub(super) struct Encoder {
    coding: Coding,
    state: Option<State>,
    _permit: SemaphorePermit<'static>,
}

impl Encoder {
    pub(super) fn take(coding: Coding) -> Option<Self> {
        let _permit = PERMITS.try_acquire().ok()?;
        let state = match (
            IDLE.with_borrow_mut(|idle| idle[coding as usize].pop()),
            coding,
        ) {
            (Some(state), _) => state,
            (None, Coding::Gzip) => {
                State::Gzip(Compress::new_gzip(Compression::new(GZIP_LEVEL), 15))
            }
            (None, Coding::Zstd) => {
                let mut encoder = raw::Encoder::new(ZSTD_LEVEL).ok()?;
                encoder
                    .set_parameter(CParameter::WindowLog(ZSTD_WINDOW_LOG))
                    .ok()?;
                State::Zstd(encoder)
            }
        };
        Some(Self {
            coding,
            state: Some(state),
            _permit,
        })
    }

    /// Appends the output for `input` to `output`.
    pub(super) fn write(
        &mut self,
        mut input: &[u8],
        step: Step,
        output: &mut Vec<u8>,
    ) -> io::Result<()> {
        let state = self.state.as_mut().ok_or(io::ErrorKind::BrokenPipe)?;
        loop {
            output.reserve(MIN_SPACE + input.len() / 4);
            let (read, is_complete) = state.run(input, step, output)?;
            input = &input[read..];
            if input.is_empty() && is_complete {
                break;
            }
        }
        if let Some(mut state) = self.state.take_if(|_| step == Step::Finish) {
            match &mut state {
                State::Gzip(gzip) => gzip.reset(),
                State::Zstd(zstd) => zstd.reinit()?,
            }
            IDLE.with_borrow_mut(|idle| {
                idle[self.coding as usize].push(state);
                idle[self.coding as usize].truncate(MAX_IDLE_PER_THREAD);
            });
        }
        Ok(())
    }
}

impl State {
    /// Returns the bytes that it has read, and whether it has written all that `step` asks for.
    fn run(&mut self, input: &[u8], step: Step, output: &mut Vec<u8>) -> io::Result<(usize, bool)> {
        match self {
            Self::Gzip(gzip) => {
                let (before, flush) = (
                    gzip.total_in(),
                    [
                        FlushCompress::None,
                        FlushCompress::Sync,
                        FlushCompress::Finish,
                    ][step as usize],
                );
                let has_ended = gzip.compress_vec(input, output, flush)? == Status::StreamEnd;
                Ok((
                    (gzip.total_in() - before) as usize,
                    has_ended || step != Step::Finish && output.len() < output.capacity(),
                ))
            }
            Self::Zstd(zstd) => {
                let (length, mut buffer) = (output.len(), InBuffer::around(input));
                let output = &mut OutBuffer::around_pos(output, length);
                let is_complete = match step {
                    Step::Flush if input.is_empty() => zstd.flush(output)? == 0,
                    Step::Finish if input.is_empty() => zstd.finish(output, true)? == 0,
                    _ => zstd
                        .run(&mut buffer, output)
                        .map(|_| step == Step::Continue)?,
                };
                Ok((buffer.pos(), is_complete))
            }
        }
    }
}
