//! The table of routes.

use std::sync::LazyLock;

use super::{
    admin, batch, events, explain, health, inference, models, openapi, predict, processors, query, resources,
    route::{Need::*, Route},
    rows, sample, sql,
};

/// Every route.
pub(crate) fn table() -> &'static [Route] {
    static TABLE: LazyLock<Vec<Route>> = LazyLock::new(|| {
        let groups = [
            one_row,
            many_rows,
            all_resources,
            maps,
            deployed_models,
            node,
            inference_server,
            inference_models,
            processors::routes,
            sample::routes,
            admin::routes,
        ];
        groups.iter().flat_map(|group| group()).collect()
    });
    &TABLE
}

fn one_row() -> Vec<Route> {
    const ROW: &str = "/v1/maps/{map}/rows/{key}";
    let put = |name| {
        Route::new(name, ROW, Write, rows::put)
            .keyed()
            .query(&["affinity", "if", "if_version", "ttl_ms", "rescore", "deadline_ms", "time_unit"])
            .takes("Row")
            .gives(200, "Put")
    };
    vec![
        Route::new("GET row", ROW, Read, rows::get)
            .says("The row with its version, and which binding and model version scored it.")
            .query(&["affinity"])
            .gives(200, "Stored"),
        put("POST row")
            .says("Writes the row in the body. Returns its version, the previous row and the scores."),
        put("PUT row").says("Writes the row, as POST does."),
        Route::new("DELETE row", ROW, Write, rows::remove)
            .keyed()
            .says("Removes the row. Returns the previous row.")
            .query(&["affinity", "if_version", "deadline_ms"])
            .gives(200, "Removed"),
        Route::new("POST execute", "/v1/maps/{map}/rows/{key}/execute", Update, rows::execute)
            .keyed()
            .says("Runs a SQL update on the row, atomically. Returns the new row.")
            .query(&["affinity", "deadline_ms"])
            .takes("Execute")
            .gives(200, "Stored"),
        Route::new("PUT ttl", "/v1/maps/{map}/rows/{key}/ttl", Update, rows::set_ttl)
            .keyed()
            .says("Gives the row a new time to live, or none.")
            .query(&["affinity"])
            .takes("Ttl")
            .gives(200, "Versioned"),
        Route::new("POST dry run", "/v1/maps/{map}/rows/{key}/predict", Read, rows::predict)
            .says("The row with the rolling features and the scores that it would get. Nothing is stored.")
            .query(&["affinity", "time_unit"])
            .takes("Row")
            .gives(200, "Stored"),
        Route::new("GET explanation", "/v1/maps/{map}/rows/{key}/explain", Read, explain::row)
            .says("Each feature's contribution to the row's score, by the revision that scored it.")
            .query(&["affinity", "score"])
            .gives(200, "Explanation"),
        Route::new("GET features", "/v1/maps/{map}/features/{entity}", Read, rows::features)
            .says("The rolling features of an entity, or the context windows of another: what its next event would get.")
            .query(&["at", "entity"])
            .gives(200, "Features"),
        Route::new("DELETE features", "/v1/maps/{map}/features/{entity}", Update, rows::forget)
            .says("Forgets an entity: drops what rolling features and context windows keep of it. Its rows stay.")
            .query(&["entity"])
            .gives(200, "Forgotten"),
        Route::new("POST forget", "/v1/maps/{map}/forget", Update, rows::forget_idle)
            .says("Forgets all entities that have been idle for at least the given time.")
            .takes("Idle")
            .gives(200, "Forgotten"),
    ]
}

fn many_rows() -> Vec<Route> {
    vec![
        Route::new("POST rows", "/v1/maps/{map}/rows", Write, batch::put)
            .keyed()
            .says("Writes a batch of rows. Returns the version and the scores of each.")
            .query(&["if", "ttl_ms", "rescore", "time_unit", "history", "label_delay", "skip_errors"])
            .takes("Records")
            .gives(200, "BatchPut")
            .gives(207, "BatchPut"),
        Route::new("POST batch update", "/v1/maps/{map}/update", Update, batch::update)
            .keyed()
            .says("Sets some columns of a batch of rows, and creates none. A key without a row is an error at its index.")
            .query(&["time_unit", "skip_errors"])
            .takes("Records")
            .gives(200, "BatchPut")
            .gives(207, "BatchPut"),
        Route::new("POST batch execute", "/v1/maps/{map}/execute", Update, batch::execute)
            .keyed()
            .says("Runs a SQL update on the rows of a batch of keys, on each atomically. Returns the new rows.")
            .takes("BatchExecute")
            .gives(200, "BatchExecuted")
            .gives(207, "BatchExecuted"),
        Route::new("POST batch get", "/v1/maps/{map}/get", Read, batch::get)
            .says("The rows of a batch of keys; null where there is none.")
            .takes("Keys")
            .gives(200, "BatchGet"),
        Route::new("POST batch delete", "/v1/maps/{map}/delete", Write, batch::remove)
            .keyed()
            .says("Removes the rows of a batch of keys.")
            .takes("Keys")
            .gives(200, "BatchDelete")
            .gives(207, "BatchDelete"),
        Route::new("GET rows", "/v1/maps/{map}/rows", Read, query::rows)
            .says("The rows that satisfy a SQL condition, in no order.")
            .query(&["where", "limit"])
            .gives(200, "Rows"),
        Route::new("GET count", "/v1/maps/{map}/count", Read, query::count)
            .says("The number of rows that satisfy a SQL condition, or have no score of a binding.")
            .query(&["where", "without_score"])
            .gives(200, "Count"),
        Route::new("POST sql", "/v1/sql", Select, sql::run)
            .says("The result of a `SELECT` over one map.")
            .takes("Sql")
            .gives(200, "SqlResult"),
        Route::new("GET events", "/v1/maps/{map}/events", Read, events::subscribe)
            .says("Server-sent events: the rows that satisfy a SQL condition, then every change.")
            .query(&["where", "kinds", "snapshot", "from"])
            .gives(200, "Events"),
    ]
}

fn all_resources() -> Vec<Route> {
    vec![
        Route::new("GET resources", "/v1/resources/{kind}", ByKind, resources::list)
            .says("The resources of one kind that the caller may see.")
            .gives(200, "Resources"),
        Route::new("PUT resource", "/v1/resources/{kind}/{name}", ByKind, resources::put)
            .says("Creates or changes a resource. It takes the grants of its kind.")
            .query(&["dry_run", "force", "create_only"])
            .takes("Spec")
            .gives(200, "Applied"),
    ]
}

fn maps() -> Vec<Route> {
    const MAP: &str = "/v1/maps/{map}";
    const BINDING: &str = "/v1/maps/{map}/bindings/{binding}";
    vec![
        Route::new("GET maps", "/v1/maps", Connect, |call| resources::list_kind(call, "map"))
            .says("The maps that the caller may see.")
            .gives(200, "Resources"),
        Route::new("GET map", MAP, Describe, resources::get)
            .says("The spec and the status of a map.")
            .gives(200, "Resource"),
        Route::new("PUT map", MAP, Define, resources::put_map)
            .says("Creates or changes a map by its spec or its schema file; a plain map without a body.")
            .query(&["dry_run", "force"])
            .takes("Spec")
            .gives(200, "Applied"),
        Route::new("DELETE map", MAP, Define, resources::delete)
            .says("Drops a map with all its rows.")
            .gives(204, "Done"),
        Route::new("GET bindings", "/v1/bindings", Connect, |call| resources::list_kind(call, "binding"))
            .says("The bindings that the caller may see.")
            .gives(200, "Resources"),
        Route::new("PUT binding", BINDING, Define, resources::put_binding)
            .says("Creates or changes a binding by its spec or its file.")
            .query(&["dry_run"])
            .takes("Spec")
            .gives(200, "Applied"),
        Route::new("DELETE binding", BINDING, Define, resources::delete_binding)
            .says("Deletes a binding.")
            .gives(200, "Leftovers")
            .gives(204, "Done"),
    ]
}

fn deployed_models() -> Vec<Route> {
    vec![
        Route::new("GET models", "/v1/models", Connect, |call| resources::list_kind(call, "model"))
            .says("The models that the caller may see.")
            .gives(200, "Resources"),
        Route::new("GET model", "/v1/models/{model}", DescribeModel, resources::get)
            .says("The aliases and versions of a model.")
            .gives(200, "Resource"),
        Route::new("POST predict", "/v1/models/{model}/predict", Predict, predict::predict)
            .says("Scores a batch of rows, and stores nothing.")
            .takes("Features")
            .gives(200, "Predictions"),
        Route::new("POST explain", "/v1/models/{model}/explain", Predict, explain::rows)
            .says("Each feature's contribution to a score, for a batch of rows. Nothing is stored.")
            .query(&["score"])
            .takes("Features")
            .gives(200, "Explanation"),
        Route::new("POST version", "/v1/models/{model}/versions", Deploy, models::deploy)
            .says("Deploys a version from its files.")
            .query(&["version", "alias", "reference", "trained_until"])
            .takes("Files")
            .gives(200, "Deployed"),
        Route::new("PUT alias", "/v1/models/{model}/aliases/{alias}", Deploy, resources::put_alias)
            .says("Moves an alias, and the bindings that follow it.")
            .takes("Alias")
            .gives(200, "Applied"),
        Route::new("DELETE model", "/v1/models/{model}", Deploy, resources::delete)
            .says("Removes a model that no binding names.")
            .gives(200, "Leftovers")
            .gives(204, "Done"),
    ]
}

fn node() -> Vec<Route> {
    const READY: &str = "200 when the node answers for any partition, itself or through another node; otherwise 503 with a `reason`.";
    const STARTED: &str = "200 when a rollout may proceed: this node's replicas are complete, and every partition has as many copies as the nodes that are up allow; otherwise 503 with a `reason`.";
    const SAFE: &str = "200 when the node can be stopped by SIGTERM: no row is lost, and the others keep a quorum; otherwise 503 with a `reason`.";
    let live = |name, path| {
        Route::open(name, path, |_| health::live())
            .says("200 while the process answers.")
            .gives(200, "Health")
    };
    let check =
        |name, path, answer| Route::open(name, path, answer).gives(200, "Health").gives(503, "Health");
    vec![
        Route::open("GET openapi", "/openapi.json", |_| openapi::serve())
            .says("All routes, described in OpenAPI 3.1.")
            .gives(200, "Object"),
        Route::open("GET authentication", "/v1/authentication", health::authentication)
            .says("Whether requests need an access token.")
            .gives(200, "Authentication"),
        Route::new("GET /metrics", "/metrics", Monitor, health::metrics)
            .says("[Metrics] in Prometheus's text format.")
            .gives(200, "Metrics"),
        live("GET live", "/health/live"),
        check("GET ready", "/health/ready", health::ready).says(READY),
        check("GET started", "/health/started", health::started).says(STARTED),
        check("GET safe to stop", "/health/safe-to-stop", health::safe_to_stop).says(SAFE),
        live("GET server live", "/v2/health/live"),
        check("GET server ready", "/v2/health/ready", health::ready).says(READY),
    ]
}

fn inference_server() -> Vec<Route> {
    vec![
        Route::new("GET server", "/v2", Connect, inference::server)
            .says("The name, version and extensions of the server.")
            .gives(200, "ServerMetadata"),
        Route::new("POST index", "/v2/repository/index", Connect, inference::index)
            .says("The model versions that the caller may see.")
            .takes("Index")
            .gives(200, "ModelIndex"),
        Route::new("POST load", "/v2/repository/models/{model}/load", Predict, inference::load)
            .says("200 for a deployed model, which is always loaded.")
            .gives(200, "Object"),
        Route::new("POST unload", "/v2/repository/models/{model}/unload", Predict, inference::unload)
            .says("409: a model stays loaded until it is removed."),
        Route::new("GET all statistics", "/v2/models/stats", Connect, inference::statistics)
            .says("The statistics of all models that the caller may see.")
            .gives(200, "Statistics"),
    ]
}

/// Each exists with and without a version.
fn inference_models() -> Vec<Route> {
    let metadata = |name, path| {
        Route::new(name, path, DescribeModel, inference::model)
            .says("The tensors that a model takes and gives.")
            .gives(200, "ModelMetadata")
    };
    let ready = |name, path| {
        Route::new(name, path, DescribeModel, inference::ready)
            .says("200 when the node can run the model.")
            .gives(200, "Health")
    };
    let config = |name, path| {
        Route::new(name, path, DescribeModel, inference::config)
            .says("The model's configuration, in Triton's form.")
            .gives(200, "ModelConfig")
    };
    let statistics = |name, path| {
        Route::new(name, path, DescribeModel, inference::statistics)
            .says("Rows, runs and their times at this node.")
            .gives(200, "Statistics")
    };
    let infer = |name, path| {
        Route::new(name, path, Predict, inference::infer)
            .says("Runs the model on tensors, JSON or binary.")
            .takes("Inference")
            .gives(200, "Inferred")
    };
    vec![
        metadata("GET model metadata", "/v2/models/{model}"),
        ready("GET model ready", "/v2/models/{model}/ready"),
        config("GET model config", "/v2/models/{model}/config"),
        statistics("GET model statistics", "/v2/models/{model}/stats"),
        infer("POST model infer", "/v2/models/{model}/infer"),
        metadata("GET version metadata", "/v2/models/{model}/versions/{version}"),
        ready("GET version ready", "/v2/models/{model}/versions/{version}/ready"),
        config("GET version config", "/v2/models/{model}/versions/{version}/config"),
        statistics("GET version statistics", "/v2/models/{model}/versions/{version}/stats"),
        infer("POST version infer", "/v2/models/{model}/versions/{version}/infer"),
    ]
}
