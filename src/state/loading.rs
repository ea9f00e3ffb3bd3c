//! Loads the keys or the consumer groups from the chunks of a snapshot of either form.

use crate::codec::DecodeError;
use crate::form::Form;
use crate::sections::{has_sections, Decoder, Sections};
use crate::stepped::SteppedSnapshot;
use balsa_group::machine::Loader;
use bytes::Bytes;

/// Collects the parts of a state that may be large.
pub(crate) trait Builder: Send + Sized + 'static {
    type State: SteppedSnapshot + 'static;

    const SECTIONS: Sections<Self::State, Self>;

    /// Takes the next chunk of a snapshot in the versioned form.
    fn read_versioned(&mut self, chunk: &Bytes) -> Result<(), DecodeError>;

    /// Fails if parts are missing.
    fn build(self, form: Form) -> Result<Self::State, DecodeError>;
}

pub(crate) struct ChunkLoader<B: Builder> {
    builder: B,
    /// The first chunk tells.
    form: Option<Form>,
    decoder: Decoder<B::State, B>,
}

impl<B: Builder> ChunkLoader<B> {
    pub fn new(builder: B) -> ChunkLoader<B> {
        ChunkLoader { builder, form: None, decoder: Decoder::new(&B::SECTIONS) }
    }

    /// Reads a snapshot that is one chunk.
    pub fn decode(mut self, snapshot: &Bytes) -> Result<B::State, DecodeError> {
        self.read(snapshot)?;
        self.into_state()
    }

    fn read(&mut self, chunk: &Bytes) -> Result<(), DecodeError> {
        match self.form.get_or_insert(if has_sections(chunk) { Form::Sections } else { Form::Versioned }) {
            Form::Versioned => self.builder.read_versioned(chunk),
            Form::Sections => self.decoder.read(chunk, &mut self.builder),
        }
    }

    fn into_state(self) -> Result<B::State, DecodeError> {
        let form = self.form.unwrap_or_default();
        let state = self.builder.build(form)?;
        if form == Form::Sections {
            self.decoder.finish(&state)?;
        }
        Ok(state)
    }
}

impl<B: Builder> Loader<B::State> for ChunkLoader<B> {
    fn feed(&mut self, chunk: &Bytes) -> Result<(), String> {
        self.read(chunk).map_err(describe::<B::State>)
    }

    fn finish(self: Box<Self>) -> Result<B::State, String> {
        self.into_state().map_err(describe::<B::State>)
    }
}

pub(crate) fn describe<S: SteppedSnapshot>(error: DecodeError) -> String {
    format!("snapshot of {}: {error}", S::NAME)
}
