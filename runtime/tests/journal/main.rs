//! Tests journals as bytes: files that the format's versions left on disks, and damage to them.

mod damage;
mod golden;
mod hostile;
mod sample;
