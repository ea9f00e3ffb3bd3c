//! Golden bytes of every section of every machine. Those of a released section never change.
//!
//! Each paragraph of a machine's file is one state, with a line `TAG CONTENT` for each section, in hexadecimal. A first line
//! `versioned BYTES` is the same state as release 0.6.0 writes it.

use crate::histories::upgraded;
use crate::Machine;
use balsa_common::level::Level;
use balsa_group::machine::StateMachine;
use bytes::Bytes;
use std::collections::BTreeSet;

/// By the tag of the machine.
const FILES: [(u8, &str); 4] = [
    (1, include_str!("partition.txt")),
    (2, include_str!("catalog.txt")),
    (3, include_str!("keys.txt")),
    (4, include_str!("consumers.txt")),
];

#[derive(Default)]
struct Sample {
    versioned: Option<Vec<u8>>,
    sections: Vec<(u8, Vec<u8>)>,
}

fn samples(file: &str) -> impl Iterator<Item = Sample> + '_ {
    file.split("\n\n").map(|paragraph| {
        let mut sample = Sample::default();
        for line in paragraph.lines() {
            let (name, hex) = line.split_once(' ').unwrap();
            let bytes = (0..hex.len()).step_by(2).map(|at| u8::from_str_radix(&hex[at..at + 2], 16).unwrap()).collect();
            match name {
                "versioned" => sample.versioned = Some(bytes),
                tag => sample.sections.push((tag.parse().unwrap(), bytes)),
            }
        }
        sample
    })
}

fn snapshot(machine: u8, sections: &[(u8, Vec<u8>)]) -> Bytes {
    let mut bytes = vec![machine, 128];
    for (tag, content) in sections {
        bytes.push(*tag);
        bytes.extend((content.len() as u32).to_le_bytes());
        bytes.extend(content);
    }
    bytes.push(0);
    bytes.into()
}

#[test]
fn each_sample_is_read_and_written_as_it_stands_in_both_forms() {
    for (machine, file) in FILES {
        for (number, sample) in samples(file).enumerate() {
            let at = format!("machine {machine}, sample {number}");
            let golden = snapshot(machine, &sample.sections);
            assert_eq!(Machine::restore(&golden).expect(&at).snapshot(), golden, "{at}");

            let Some(versioned) = sample.versioned else { continue };
            let versioned = Bytes::from([vec![machine], versioned].concat());
            let restored = Machine::restore(&versioned).expect(&at);
            assert_eq!(restored.snapshot(), versioned, "{at}");
            assert_eq!(upgraded(&restored).snapshot(), golden, "{at}");
        }
    }
}

#[test]
fn every_section_has_a_sample() {
    for (machine, file) in FILES {
        let is_known = |tag: &u8| Machine::level_of_snapshot(&snapshot(machine, &[(*tag, vec![0])])) <= Level::NEWEST;
        let known = BTreeSet::from_iter((1..=u8::MAX).filter(is_known));
        let sampled = BTreeSet::from_iter(samples(file).flat_map(|sample| sample.sections).map(|(tag, _)| tag));
        assert_eq!(sampled, known, "machine {machine}");
    }
}
