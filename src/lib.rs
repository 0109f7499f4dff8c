//! Embergrid: an in-memory data grid that scores.
//!
//! Begin with `src/docs/internals/architecture.md`, which follows one scored put through the code.
//!
//! # Layers
//!
//! Each layer is a crate under `src/`, and uses only those listed before it. A PURE module performs no I/O
//! and reads no clock. `base` re-exports `types`, and `core` re-exports `catalog` and the modules of
//! `definitions`.
//!
//! | layer | module | what it is | may import |
//! |---|---|---|---|
//! | `types` | `types` | keys, ids, positions, time, error classes | |
//! | `base` | `row` | schema and packed row | types |
//! | | `topology` | PURE: key to partition to replicas | types, mutant |
//! | | `session` | PURE: a client's session: what leaves for which node, and what is tried again | types, topology, mutant |
//! | | `load` | PURE: a bulk load: checks, order, batches, retries and its report | types, row |
//! | | `mutant` | faults that can be switched on, for the simulator to catch | |
//! | `api` | `resource` | specs and statuses of maps, models, bindings and users; their files | types, row |
//! | | `report` | reports about the cluster, its jobs and its models | types, row, resource |
//! | | `admin` | the table of administrative calls, with their requests and replies | types, row, resource, report |
//! | `definitions` | `expr` | SQL scalar expressions over rows, and their programs | types, row, mutant |
//! | | `rolling` | PURE: aggregates over the earlier events of an entity | types, row, resource, mutant, expr |
//! | | `enrich` | PURE: labels, context from other partitions, computed columns | types, row, topology, mutant, expr, rolling |
//! | | `erasure` | PURE: the rows, window states and copies that belong to an entity | types, row, rolling, enrich |
//! | `catalog` | `catalog` | PURE: the cluster's metadata as a state machine | types, row, resource, report, admin, topology, mutant, expr, rolling, enrich, erasure |
//! | `core` | `binding` | PURE: a binding's model inputs and rules, compiled for one catalog version | types, row, resource, report, admin, mutant, expr, catalog |
//! | | `drift` | PURE: reference histograms, summaries of rows, and their distances | base, api, expr, catalog, binding |
//! | | `store` | a partition's rows: one writer, many readers | types, row, mutant |
//! | | `filter` | PURE: the rows of a map that satisfy a SQL condition | types, row, expr, store, catalog |
//! | | `query` | PURE: a `SELECT`: access paths, scan order, partial results and their merge | types, row, resource, topology, expr, store, catalog, binding, filter |
//! | | `partition` | PURE: one replica of one partition | base, api, expr, store, rolling, enrich, erasure, catalog, binding, drift, filter, query |
//! | | `ingest` | PURE: a source's reader: the merge, batches, retries and dead letters | base, api, store, catalog, partition |
//! | | `mapping` | PURE: from the fields of a source's record, or a change of a table's row, to a write | base, api, expr, catalog, partition |
//! | | `reconciler` | PURE: relates the changes of a key within one transaction of a source's table | base, expr, catalog, partition, mapping |
//! | | `comparison` | PURE: two revisions of a binding on the same rows: summaries, quality against labels | base, api, expr, store, catalog, binding, partition, filter |
//! | | `job` | PURE: the stages of jobs, over a host that is given | base, api, expr, store, rolling, enrich, erasure, catalog, binding, filter, query, partition |
//! | | `feed` | PURE: subscriptions over committed entries | base, api, expr, store, catalog, partition, filter |
//! | | `worker` | PURE: a node's workers: which replicas it holds, and what becomes of each message for them | base, api, expr, rolling, enrich, binding, store, catalog, partition, filter, feed |
//! | | `fan_in` | PURE: the subscriber's end of a subscription: opens, watches and reopens its partitions | base, store, feed, worker |
//! | | `storage` | PURE: write-ahead log, snapshots and recovery, over a disk that is given | base, api, catalog, partition, worker |
//! | `engine` | `engine` | a trained model: formats, graph, plan, execution, Shapley values | types |
//! | `client` | `wire` | generated protobuf; the one codec | types, row, resource, report |
//! | | `client` | the SDK | base, api, wire |
//! | `net` | `telemetry` | metrics | types |
//! | | `net` | QUIC and TCP between nodes; a client of HTTP | types, telemetry |
//! | `control` | `control` | consensus around catalog, its durable log | base, api, catalog, net, telemetry |
//! | `node` | `scoring` | batches, pools and deadlines over models; explanations | base, api, catalog, binding, drift, engine |
//! | | `budget` | the node's memory by owner: shares and reservations | base, api, catalog, partition |
//! | | `sandbox` | WebAssembly for entry processors: imports, fuel and memory | base, api, store, catalog, binding, partition, budget |
//! | | `runtime` | the only owner of a node's threads and tasks | base, api, core, engine, telemetry, net, control, node |
//! | `service` | `service` | what a client can ask of a node, with access checks and audit; no protocol | base, api, core, engine, wire, telemetry, net, control, node |
//! | | `row_files` | readers and writers of CSV, JSONL and Parquet | types, row, load, expr, client, runtime |
//! | | `row_json` | the JSON form of rows, scores and lineage | types, row, store, partition, client, service |
//! | `connectors` | `connectors` | sources and sinks: the I/O with files, Kafka, PostgreSQL, Parquet and MQTT | base, api, core, wire, client, telemetry, net, node, service, row_files, row_json |
//! | `endpoints` | `endpoints` | the administrative calls as JSON and boxed futures | base, api, node, service |
//! | `server` | `server` | adapters: gRPC and HTTP; the files of the web console | base, api, core, engine, wire, telemetry, net, node, service, row_files, row_json, endpoints |
//! | `cli` | `config` | one Options per component, composed | base, api, control, node, service, connectors, server |
//! | | `cli` | one file a subcommand | all |
//! | `guest` | `guest` | the library that entry processors are written with; no node links it | |
//!
//! `tests/architecture.rs` checks every import against this table.
