//! Tests the client's state machine against a scripted server, by comparing its effects as text.

mod appends;
mod behind;
mod cancelling;
mod connections;
mod doubts;
mod feeding;
mod followed;
mod logs;
mod mounting;
mod order;
mod questions;
mod refusals;
mod resting;
mod rig;
mod searches;
mod turns;
mod twins;
