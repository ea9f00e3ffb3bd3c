//! The options and the JSON of `balsa backup`, `restore` and `recover`, on a cluster of one. `tests/nodes/recovery` is about what they save.

use crate::support::{expect, free_ports, json_lines, printed, Cluster};
use serde_json::{json, Value};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn backups_are_counted_kept_and_founded_as_the_options_say() {
    let mut cluster = Cluster::start("cli-backups", 1).await;
    let (dir, config) = (cluster.scratch.0.display().to_string(), cluster.nodes[0].config.display().to_string());
    let balsa = |cluster: &Cluster, line: &str, code: i32| {
        let output = cluster.balsa_fed(&line.split(' ').chain(["-o", "json"]).collect::<Vec<_>>(), b"a\nb\nc\n");
        expect(&output, code, &[]);
        json_lines(&output)
    };
    let run = |line: &str, code| balsa(&cluster, line, code);
    for line in ["topic create t --partitions 2", "append t -p 0", "append t -p 1", "topic trim t -p 1 --before 2"] {
        run(line, 0);
    }
    let mut taken: Vec<Value> = (0..2).flat_map(|_| run(&format!("backup {dir}/backups --keep 1h"), 0)).collect();
    assert_eq!((&taken[0]["partitions"], &taken[0]["records"]), (&json!(2), &json!(4)), "trimmed records don't count");
    for backup in &mut taken {
        for field in ["copied_bytes", "folder"] {
            backup.as_object_mut().expect("an object").remove(field).expect("only a new backup has it");
        }
    }
    assert_eq!(run(&format!("backup list {dir}/backups"), 0), taken, "both are younger than an hour");
    let [first, second] = [0, 1].map(|at| taken[at]["time_ms"].as_u64().expect("a time"));
    let oldest = &run("read t -p 0 -n 1", 0)[0]["timestamp"];
    assert!(first < second && taken[0]["records_from_ms"].as_u64() <= oldest.as_u64(), "{taken:?}");
    assert!(taken[0]["records_from_ms"].is_u64() && taken[0]["cluster"] == run("status", 0)[0]["cluster_id"]);
    let whole = |backup: &Value| json!({"time_ms": backup["time_ms"], "cluster": backup["cluster"], "damage": []});
    assert_eq!(run(&format!("backup verify {dir}/backups"), 0), Vec::from_iter(taken.iter().map(whole)));
    let table = printed(&cluster.balsa(&["backup", "list", &format!("{dir}/backups")]));
    assert!(table.lines().nth(2).is_some_and(|row| row.contains(" 2        4  ")), "{table}");
    std::fs::create_dir(format!("{dir}/empty")).expect("a folder");
    run(&format!("backup verify {dir}/empty"), 3);

    let port = free_ports(20);
    let restored = run(&format!("restore {dir}/backups --dir {dir}/two --nodes 2 --port {port}"), 0);
    let of_kind = |what: &'static str| restored.iter().filter(move |line| line["what"] == what);
    let ends = of_kind("partition").map(|it| json!([it["topic"], it["partition"], it["tail"], it["lacking"]]));
    assert_eq!(ends.collect::<Vec<_>>(), [json!(["t", 0, 3, null]), json!(["t", 1, 3, null])]);
    let nodes = &of_kind("cluster").next().expect("the new cluster")["nodes"];
    let addresses: Vec<&Value> = nodes.as_array().expect("a list").iter().map(|node| &node["address"]).collect();
    assert_eq!(json!(addresses), json!([port, port + 10].map(|port| format!("127.0.0.1:{port}"))));
    run(&format!("restore {dir}/backups --dir {dir}/twice --config {config} {config} --old-nodes-gone"), 2);

    run(&format!("up --dir {dir}/two --faults kill"), 2);

    // A damaged list hides no other backup.
    std::fs::write(taken[0]["list"].as_str().expect("its list"), "rot").expect("it is written");
    assert_eq!(run(&format!("backup list {dir}/backups"), 7), taken[1..]);
    run(&format!("verify --dir {dir}/node1"), 4);

    // One node is a majority of itself.
    cluster.nodes[0].stop();
    let plan = cluster.balsa(&["recover", "plan", &format!("{dir}/node1")]);
    expect(&plan, 0, &["nothing was changed; these nodes still form a majority"]);
    let apply = format!("recover apply {dir}/node1 --dir {dir}/again --port {port}");
    balsa(&cluster, &apply, 4);
    balsa(&cluster, &format!("{apply} --force"), 0);
}
