//! How ids and offsets print.

use balsa::ids::*;

#[test]
fn an_id_prints_as_its_number_and_with_its_kind_for_debugging() {
    assert_eq!(format!("{} {:?}", Offset(7), Offset(7)), "7 o7");
    assert_eq!(format!("{:?} {:?} {:?}", LogIndex(1), Term(2), GroupId::CATALOG), "i1 t2 g0");
    assert_eq!(format!("{:?} {:?} {:?}", Revision(3), ProducerId(4), TimestampMs(5)), "r3 p4 ms5");
    assert_eq!(format!("{} {:?} {}", NodeId(1), NodeId(1), ReplicaId::new(NodeId(1), 2)), "1 n1 1.2");
    assert_eq!(TopicId([0xab; 16]).to_string(), "ab".repeat(16));
    assert_eq!(format!("{} {:?}", Digest([1; 32]), Digest([1; 32])), format!("{} 01010101", "01".repeat(32)));
}
