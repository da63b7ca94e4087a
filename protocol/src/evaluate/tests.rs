//! Evaluation from the client to the holders and back.
