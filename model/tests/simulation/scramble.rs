//! Replaces the text that replicas do not compare, as a version with other wording would.
//!
//! That text is what the encoding of a record has and its encoding for the hash lacks, so a new
//! `unhashed` field is covered without a change here.

use std::sync::Arc;

use fleet_model::{Cause, CauseKind, Command, State, cause::without_output};
use fleet_wire::Wire;
use imbl::{OrdMap, ordmap::DiffItem};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Scrambler {
    Text,
    /// Also replaces the kinds of causes, which must change decisions.
    TextAndKinds,
}

impl Scrambler {
    /// Scrambles what has changed since `before`.
    pub fn state(self, before: &State, state: &mut State) {
        // Remedies are not text, and another version may store none.
        changes(
            &before.cached_responses,
            &mut state.cached_responses,
            |_, response| {
                if let Err(rejection) = &mut Arc::make_mut(response).result {
                    rejection.remedies.clear();
                }
            },
        );
        macro_rules! records {
            ($($map:ident)*) => { $(changes(&before.$map, &mut state.$map, |_, it| self.record(it, &[]));)* };
        }
        records!(apps repositories builds environments rollouts frontends resources volumes kept_volumes
            snapshots snapshot_histories restores moves mirrors cached_responses);
        // Its key is a part of its encoding.
        changes(&before.loaded, &mut state.loaded, |key, it| {
            self.record(it, &(key.clone(), false).encode());
        });
        changes(&before.timers, &mut state.timers, |_, timers| {
            changes(&OrdMap::new(), timers, |_, it| self.record(it, &[]));
        });
        // The other fields of events are names and numbers.
        changes(&before.events, &mut state.events, |_, event| {
            let event = Arc::make_mut(event);
            for text in event
                .fields
                .get_mut("reason")
                .into_iter()
                .chain([&mut event.message])
            {
                *text = self.text(text);
            }
        });
        for job in state
            .jobs
            .clone()
            .all()
            .filter(|it| before.jobs.get(it.id) != Some(it))
        {
            let mut job = job.clone();
            self.record(&mut job, &[]);
            state.jobs.put(job);
        }
        self.record(&mut state.backups, &[]);
        self.record(&mut state.cluster, &[]);
    }

    /// Workers word their reasons too.
    pub fn command(self, command: &mut Command) {
        if let Command::Observe { reports, .. } = command {
            reports.iter_mut().for_each(|it| self.cause(&mut it.reason));
        }
    }

    fn record<T: Wire>(self, record: &mut T, key: &[u8]) {
        let mut bytes = record.encode();
        self.message(&mut bytes, &record.encode_for_hash());
        *record = T::decode(&[key, &bytes].concat()).unwrap();
    }

    fn message(self, bytes: &mut [u8], hashed: &[u8]) {
        let mut others = payloads(hashed).unwrap().into_iter().peekable();
        for (key, range) in payloads(bytes).unwrap() {
            let other = others.next_if(|it| it.0 == key);
            let (part, other) = (&mut bytes[range], other.map_or(&[][..], |it| &hashed[it.1]));
            // A message that has only text begins with a low field number, and so with no letter.
            if part != other && other.is_empty() && part[0] > b'"' {
                let text = self.text(str::from_utf8(part).unwrap());
                part.copy_from_slice(text.as_bytes());
            } else if part != other {
                self.message(part, other);
            }
        }
    }

    /// Keeps the length. A second call changes nothing.
    fn text(self, stored: &str) -> String {
        let mut pair = <(Cause, bool)>::decode(&(stored.to_owned(), false).encode()).unwrap();
        self.cause(&mut pair.0);
        <(String, bool)>::decode(&pair.encode()).unwrap().0
    }

    fn cause(self, cause: &mut Cause) {
        if self == Self::TextAndKinds {
            (cause.detail, cause.kind) = (cause.to_string(), CauseKind::Other);
        }
        let replace = |letter: char| match letter {
            'a'..='z' => char::from(b'Z' - (letter as u8 - b'a')),
            other => other,
        };
        // The output of a process is not fleet's wording.
        let (message, output) = cause.detail.split_at(without_output(&cause.detail).len());
        cause.detail = message.chars().map(replace).chain(output.chars()).collect();
    }
}

fn changes<K: Ord + Clone, V: PartialEq + Clone>(
    before: &OrdMap<K, V>,
    map: &mut OrdMap<K, V>,
    change: impl Fn(&K, &mut V),
) {
    for item in before.diff(&map.clone()) {
        if let DiffItem::Add(key, _) | DiffItem::Update { new: (key, _), .. } = item {
            change(key, &mut map[key]);
        }
    }
}

/// Returns the key and the position of each string and nested message in a protobuf message.
fn payloads(bytes: &[u8]) -> Option<Vec<(usize, std::ops::Range<usize>)>> {
    let varint = |at: &mut usize| {
        let length = bytes.get(*at..)?.iter().position(|it| *it < 0x80)? + 1;
        *at += length;
        let digits = bytes[*at - length..*at].iter().rev();
        Some(digits.fold(0, |all, it| all << 7 | usize::from(it & 0x7f)))
    };
    let (mut at, mut found) = (0, Vec::new());
    while at < bytes.len() {
        match varint(&mut at)? {
            key if key & 7 == 0 => _ = varint(&mut at)?,
            key if key & 7 == 1 => at += 8,
            key => {
                let length = varint(&mut at)?;
                found.push((key, at..at + length));
                at += length;
            }
        }
    }
    Some(found)
}
