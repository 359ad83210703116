//! Reading messages from arguments, files and standard input.

use std::path::{Path, PathBuf};

use acemq::text_file::Lines;
use bytes::Bytes;
use serde::de::IgnoredAny;
use tokio::sync::mpsc::Sender;

use super::draft::{self, Draft, Fields, TraceArguments};
use crate::{
    failure::{Failure, Result},
    input,
};

/// The input and its format.
pub(super) struct Source {
    pub(super) input: Input,
    pub(super) content_type: Option<String>,
    pub(super) arguments: TraceArguments,
}

pub(super) enum Input {
    Body(Bytes),
    /// One body per file.
    Files(Vec<PathBuf>),
    /// One body per line.
    Lines(Vec<PathBuf>),
    /// One message per JSON object.
    Envelopes(Vec<PathBuf>),
}

impl Source {
    /// Reads until the input ends or fails, or the receiver is gone. Blocks.
    pub(super) fn read(self, sender: &Sender<Result<Draft>>) {
        // This error only ends the reading, since the receiver is gone.
        let send = |draft| sender.blocking_send(Ok(draft)).map_err(|_| Failure::interrupted());
        let read = match &self.input {
            Input::Body(body) => {
                let guessed = || input::content_type_of(body).to_owned();
                let content_type = self.content_type.clone().unwrap_or_else(guessed);
                send(self.draft(body.clone(), content_type, None))
            }
            Input::Files(files) => files.iter().try_for_each(|file| {
                let (body, content_type) = input::read_body(file, self.content_type.as_deref())?;
                send(self.draft(body, content_type, (files.len() > 1).then(|| input::name(file))))
            }),
            Input::Lines(files) => files.iter().try_for_each(|file| self.lines(file, send)),
            Input::Envelopes(files) => files.iter().try_for_each(|file| {
                for object in input::objects(file, draft::FORMAT)? {
                    let (given, place) = object?;
                    send(Draft::new(given, place, &self.arguments)?)?;
                }
                Ok(())
            }),
        };
        if let Err(failure) = read {
            _ = sender.blocking_send(Err(failure));
        }
    }

    fn draft(&self, body: Bytes, content_type: String, place: Option<String>) -> Draft {
        let fields = Fields::from(&self.arguments);
        Draft {
            place,
            target: None,
            is_dead_letter: false,
            may_be_forgotten: false,
            content_type,
            body,
            fields,
            dropped: Vec::new(),
        }
    }

    /// Sends each line that is not blank.
    fn lines(&self, file: &Path, send: impl Fn(Draft) -> Result) -> Result {
        let mut lines = Lines::new(input::open(file)?, input::LINE_LIMIT)
            .map_err(|error| input::unreadable(file, &error))?;
        loop {
            let line = match self.content_type {
                Some(_) => lines.next_bytes(),
                None => lines.next_text().map(|line| line.map(String::into_bytes)),
            };
            let Some(mut line) = line.map_err(|error| input::unreadable(file, &error))? else {
                return Ok(());
            };
            if line.trim_ascii().is_empty() {
                continue;
            }
            for end in *b"\n\r" {
                _ = line.pop_if(|last| *last == end);
            }
            let place = input::place(file, lines.number());
            if self.content_type.is_none() {
                serde_json::from_slice::<IgnoredAny>(&line).map_err(|error| {
                    let fault = input::json_fault(&error);
                    Failure::usage(format!("{place} is not JSON: {fault}")).help(
                        "put each value on one line (`jq -c .`), or set another format, such as \
                         --content-type text/plain",
                    )
                })?;
            }
            let content_type = self.content_type.as_deref().unwrap_or(input::JSON).to_owned();
            send(self.draft(line.into(), content_type, Some(place)))?;
        }
    }
}
