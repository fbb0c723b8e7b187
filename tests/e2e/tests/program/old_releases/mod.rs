//! Opens the sample of each release from 0.1.2 on with today's code, and continues its work. `old_data/README.md` says
//! what the samples contain.

#[path = "../old_data/releases/writer/application.rs"]
mod application;
mod archives;
mod box_office;
mod entities;
#[path = "../old_data/releases/writer/import.rs"]
mod import;
mod jobs;
#[path = "../old_data/releases/writer/kafka.rs"]
mod kafka;
mod kafka_groups;
mod nodes;
#[path = "../old_data/releases/writer/read_model.rs"]
mod read_model;
mod sample;
mod sql;
#[path = "../old_data/releases/writer/theatre.rs"]
mod theatre;
mod vaults;
