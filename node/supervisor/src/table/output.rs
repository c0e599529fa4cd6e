//! Reads the output and the readiness notifications of processes.
//!
//! The output of apps goes to the log store (`fleet_logs`). Other output, such as that of fleet's
//! own processes, goes to a text log: a plain file.

use std::{io, time::Duration};

use super::{
    super::{
        clock::Now,
        fifos,
        logs::Stream,
        poll::Source,
        process::{Process, READS_PER_SECOND},
        spec::ProcessId,
    },
    Table,
};

/// The maximum size of one read, so that one stream cannot starve the others.
const READ_SIZE: usize = 64 << 10;

/// The maximum size of one read if the output goes to the log store, which takes whole chunks and
/// so, unlike the text log, has no cost per line.
pub(super) const LOG_STORE_READ_SIZE: usize = 256 << 10;

/// Input on the notify FIFO beyond this size is ignored.
const MAX_NOTIFY_BYTES: usize = 4 << 10;

impl Table {
    pub(in super::super) fn note(&mut self, id: &ProcessId, words: &str, now: Now) {
        if let Some(process) = self.processes.get_mut(id) {
            let line = format!("fleet: {words}\n");
            (process.log).append(Stream::Err, line.as_bytes(), now, &mut self.logs.queue);
        }
    }

    pub(super) fn open_fifos(&mut self, process: &mut Process) -> io::Result<()> {
        let id = process.spec.id.clone();
        for stream in [Stream::Out, Stream::Err] {
            if process.outputs[stream as usize].is_none() {
                let fd = fifos::open_reading_end(process.fifos.output(stream))?;
                let token = self.poll.watch(&fd, Source::Output(id.clone(), stream))?;
                process.outputs[stream as usize] = Some((fd, token));
            }
        }
        if process.spec.notify && process.notify.is_none() {
            let fd = fifos::open_reading_end(process.fifos.notify())?;
            let token = self.poll.watch(&fd, Source::Notify(id))?;
            process.notify = Some((fd, token));
        }
        Ok(())
    }

    pub(super) fn close_fifos(&mut self, process: &mut Process) {
        let [out, err] = &mut process.outputs;
        for (fd, token) in [out.take(), err.take(), process.notify.take()]
            .into_iter()
            .flatten()
        {
            self.poll.forget(&fd, token);
        }
    }

    /// Reads one chunk of output.
    pub(in super::super) fn read_output(&mut self, id: &ProcessId, stream: Stream, now: Now) {
        let Some(process) = self.processes.get_mut(id) else {
            return;
        };
        let Some((fd, token)) = &process.outputs[stream as usize] else {
            return;
        };
        let uses_log_store = process.log.uses_log_store();
        // Pause reading from a process that exceeds its read rate, but only if its FIFO could be
        // enlarged to `fifos::CAPACITY`. A smaller FIFO would fill up and block the process.
        let pause = uses_log_store
            && !process.read_budget.take(1, now.mono)
            && rustix::pipe::fcntl_getpipe_size(fd) == Ok(fifos::CAPACITY);
        let size = if uses_log_store {
            LOG_STORE_READ_SIZE
        } else {
            READ_SIZE
        };
        match rustix::io::read(fd, &mut self.buffer[..size]) {
            Ok(0) => {
                // Stop watching the FIFO: no writer is left, and epoll would keep reporting that.
                self.poll.forget(fd, *token);
                process.outputs[stream as usize] = None;
            }
            Ok(length) => {
                let bytes = &self.buffer[..length];
                process.log.append(stream, bytes, now, &mut self.logs.queue);
            }
            Err(_) => {}
        }
        if pause {
            process.reads_paused_until = Some(now.mono + Duration::from_secs(1) / READS_PER_SECOND);
            for (fd, token) in process.outputs.iter().flatten() {
                self.poll.set_paused(fd, *token, true);
            }
        }
    }

    /// Resumes reading if the pause that `read_output` began is over.
    pub(super) fn tick_output(&mut self, id: &ProcessId, now: Now) {
        if let Some(process) = self.processes.get_mut(id)
            && process
                .reads_paused_until
                .take_if(|at| *at <= now.mono)
                .is_some()
        {
            for (fd, token) in process.outputs.iter().flatten() {
                self.poll.set_paused(fd, *token, false);
            }
        }
    }

    /// Reads the remaining output of an exited process. The amount is bounded, because without
    /// cgroups an escaped descendant could keep writing.
    pub(super) fn drain(&mut self, id: &ProcessId, now: Now) {
        let Some(process) = self.processes.get_mut(id) else {
            return;
        };
        let mut buffer = vec![0; READ_SIZE];
        for stream in [Stream::Out, Stream::Err] {
            let Some((fd, _)) = &process.outputs[stream as usize] else {
                continue;
            };
            for _ in 0..fifos::CAPACITY / READ_SIZE {
                let Ok(length @ 1..) = rustix::io::read(fd, &mut buffer) else {
                    break;
                };
                process
                    .log
                    .append(stream, &buffer[..length], now, &mut self.logs.queue);
            }
        }
        process.log.end(now, &mut self.logs.queue);
    }

    /// Reads from the notify FIFO of a process, and marks it as ready once it has written
    /// `READY=1`.
    pub(in super::super) fn read_notify_fifo(&mut self, id: &ProcessId, now: Now) {
        let Some(process) = self.processes.get_mut(id) else {
            return;
        };
        let Some((fd, token)) = &process.notify else {
            return;
        };
        let mut buffer = [0; 512];
        match rustix::io::read(fd, &mut buffer) {
            Ok(0) => {
                self.poll.forget(fd, *token);
                process.notify = None;
                return;
            }
            Ok(length) if process.notify_input.len() < MAX_NOTIFY_BYTES => {
                process.notify_input.extend_from_slice(&buffer[..length])
            }
            _ => return,
        }
        let ready = process
            .notify_input
            .split_inclusive(|byte| *byte == b'\n')
            .any(|line| line == b"READY=1\n");
        if ready {
            self.mark_ready(id, now);
        }
    }
}
