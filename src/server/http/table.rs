//! The table of all HTTP routes, from which the router, the OpenAPI document and the reference page are made.
//!
//! An entry has a name that begins with its method, a path, the grant (permission) that it needs, and its
//! handler. `says` describes it for users, `query` lists its parameters, `takes` and `gives` name the types
//! of its request and response, and `keyed` lets it take an idempotency key.

use std::sync::LazyLock;

use embergrid_api::{
    admin::{Done, Leftovers, Resources},
    report::explanation::Explanation,
    resource::{Applied, Json, Resource},
};
use embergrid_client::wire::inference::{
    ModelConfig, ModelMetadataResponse, ModelStatisticsResponse, ServerMetadataResponse,
    repository_index_response::ModelIndex,
};
use embergrid_service::row_json::{Contents, Keyed, Removed, Replaced, Stored, Written};

use super::{
    admin, batch,
    body::Binary,
    decode,
    encode::Rows,
    events, explain, health, inference, login, models, openapi,
    parameter::*,
    predict, processors, query, resources, retrieval,
    route::{BINARY, Need::*, Route},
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
            login::routes,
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
            .query(&[&AFFINITY, &IF, &IF_VERSION, &TTL_MS, &RESCORE, &OLD, &DEADLINE_MS, &TIME_UNIT])
            .takes::<Contents>()
            .gives::<Keyed<Replaced>>(200)
    };
    vec![
        Route::new("GET row", ROW, Read, rows::get)
            .says("Returns a row, its version, and the binding and model version that scored it.")
            .query(&[&AFFINITY])
            .gives::<Keyed<Stored>>(200),
        put("POST row")
            .says("Writes a row. Returns its version and scores, and optionally the previous row."),
        put("PUT row").says("Writes a row, in the same way as POST."),
        Route::new("DELETE row", ROW, Write, rows::remove)
            .keyed()
            .says("Removes a row, and returns it.")
            .query(&[&AFFINITY, &IF_VERSION, &DEADLINE_MS])
            .gives::<Keyed<Removed>>(200),
        Route::new("POST execute", "/v1/maps/{map}/rows/{key}/execute", Update, rows::execute)
            .keyed()
            .says("Runs a SQL update on a row atomically, and returns the new row.")
            .query(&[&AFFINITY, &DEADLINE_MS])
            .takes::<rows::Execute>()
            .gives::<Keyed<Stored>>(200),
        Route::new("PUT ttl", "/v1/maps/{map}/rows/{key}/ttl", Update, rows::set_ttl)
            .keyed()
            .says("Sets or clears the time to live (TTL) of a row.")
            .query(&[&AFFINITY])
            .takes::<rows::Ttl>()
            .gives::<Keyed<rows::Versioned>>(200),
        Route::new("POST dry run", "/v1/maps/{map}/rows/{key}/predict", Read, rows::predict)
            .says("Returns the features and scores that a row would get, without storing it.")
            .query(&[&AFFINITY, &TIME_UNIT])
            .takes::<Contents>()
            .gives::<Keyed<Stored>>(200),
        Route::new("GET explanation", "/v1/maps/{map}/rows/{key}/explain", Read, explain::row)
            .says("Returns the contribution of each feature to a row's score.")
            .query(&[&AFFINITY, &SCORE])
            .gives::<Explanation>(200),
        Route::new("GET features", "/v1/maps/{map}/features/{entity}", Read, rows::features)
            .says("Returns the rolling features that an entity's next event would get.")
            .query(&[&AT, &ENTITY])
            .gives::<rows::EntityFeatures>(200),
        Route::new("DELETE features", "/v1/maps/{map}/features/{entity}", Update, rows::forget)
            .says("Resets the rolling features of an entity. Its rows are not removed.")
            .query(&[&ENTITY])
            .gives::<rows::Forgotten>(200),
        Route::new("POST forget", "/v1/maps/{map}/forget", Update, rows::forget_idle)
            .says("Resets the rolling features of all entities that have been idle for a given time.")
            .takes::<rows::Idle>()
            .gives::<rows::Forgotten>(200),
    ]
}

fn many_rows() -> Vec<Route> {
    vec![
        Route::new("POST rows", "/v1/maps/{map}/rows", Write, batch::put)
            .keyed()
            .says("Writes a batch of rows. Returns the version and scores of each row.")
            .query(&[&IF, &TTL_MS, &RESCORE, &TIME_UNIT, &HISTORY, &LABEL_DELAY, &SKIP_ERRORS])
            .takes::<decode::Records>()
            .gives_each::<Written>(),
        Route::new("POST batch update", "/v1/maps/{map}/update", Update, batch::update)
            .keyed()
            .says("Sets some columns in a batch of existing rows. A key without a row gets an error.")
            .query(&[&TIME_UNIT, &SKIP_ERRORS])
            .takes::<decode::Records>()
            .gives_each::<Written>(),
        Route::new("POST batch execute", "/v1/maps/{map}/execute", Update, batch::execute)
            .keyed()
            .says("Runs a SQL update on a batch of keys, atomically for each row. Returns the new rows.")
            .takes::<batch::BatchExecute>()
            .gives_each::<Stored>(),
        Route::new("POST batch get", "/v1/maps/{map}/get", Read, batch::get)
            .says("Returns the rows for a batch of keys, with null for each key that has no row.")
            .takes::<decode::Keys>()
            .gives::<Rows<Option<batch::RowAnswer<Stored>>>>(200),
        Route::new("POST batch delete", "/v1/maps/{map}/delete", Write, batch::remove)
            .keyed()
            .says("Removes a batch of rows by key.")
            .takes::<decode::Keys>()
            .gives_each::<batch::Deleted>(),
        Route::new("GET rows", "/v1/maps/{map}/rows", Read, query::rows)
            .says("Returns the rows that match a SQL condition, in no particular order.")
            .query(&[&WHERE, &PARAMETERS, &LIMIT])
            .gives::<Rows<Keyed<Stored>>>(200),
        Route::new("GET count", "/v1/maps/{map}/count", Read, query::count)
            .says("Counts the rows that match a SQL condition, or that a binding has not scored.")
            .query(&[&WHERE, &PARAMETERS, &WITHOUT_SCORE])
            .gives::<query::Count>(200),
        Route::new("POST features", "/v1/maps/{map}/features", Read, retrieval::retrieve)
            .says("Returns the features that entities had at given times: point-in-time retrieval.")
            .query(&[&ENTITY, &FEATURES, &HISTORY, &TIME_UNIT])
            .takes::<retrieval::EntityTimes>()
            .gives::<retrieval::RetrievedFeatures>(200),
        Route::new("POST sql", "/v1/sql", Select, sql::run)
            .says("Runs a SQL `SELECT` on one map.")
            .takes::<sql::Sql>()
            .gives::<sql::ResultSet>(200),
        Route::new("GET events", "/v1/maps/{map}/events", Read, events::subscribe)
            .says(
                "Streams the rows that match a SQL condition, and then every change, as server-sent events.",
            )
            .query(&[&WHERE, &PARAMETERS, &KINDS, &SNAPSHOT, &FROM])
            .gives_as::<events::Events>(200, "text/event-stream"),
    ]
}

fn all_resources() -> Vec<Route> {
    vec![
        Route::new("GET resources", "/v1/resources/{kind}", ByKind, resources::list)
            .says("Lists the resources of one kind that you may see.")
            .gives::<Resources>(200),
        Route::new("PUT resource", "/v1/resources/{kind}/{name}", ByKind, resources::put)
            .says("Creates or changes a resource.")
            .query(&[&DRY_RUN, &FORCE, &CREATE_ONLY])
            .takes::<resources::Spec>()
            .gives::<Applied>(200),
    ]
}

fn maps() -> Vec<Route> {
    const MAP: &str = "/v1/maps/{map}";
    const BINDING: &str = "/v1/maps/{map}/bindings/{binding}";
    vec![
        Route::new("GET maps", "/v1/maps", Connect, |call| resources::list_kind(call, "map"))
            .says("Lists the maps that you may see.")
            .gives::<resources::ResourcesByKind>(200),
        Route::new("GET map", MAP, Describe, resources::get)
            .says("Returns the definition and the status of a map.")
            .gives::<Resource>(200),
        Route::new("PUT map", MAP, Define, resources::put_map)
            .says("Creates or changes a map. A request without a body creates a plain map.")
            .query(&[&DRY_RUN, &FORCE])
            .takes::<resources::Spec>()
            .gives::<Applied>(200),
        Route::new("DELETE map", MAP, Define, resources::delete)
            .says("Deletes a map and all its rows.")
            .gives::<Done>(204),
        Route::new("GET bindings", "/v1/bindings", Connect, |call| resources::list_kind(call, "binding"))
            .says("Lists the bindings that you may see.")
            .gives::<resources::ResourcesByKind>(200),
        Route::new("PUT binding", BINDING, Define, resources::put_binding)
            .says("Creates or changes a binding.")
            .query(&[&DRY_RUN])
            .takes::<resources::Spec>()
            .gives::<Applied>(200),
        Route::new("DELETE binding", BINDING, Define, resources::delete_binding)
            .says("Deletes a binding.")
            .gives::<Leftovers>(200)
            .gives::<Done>(204),
    ]
}

fn deployed_models() -> Vec<Route> {
    vec![
        Route::new("GET models", "/v1/models", Connect, |call| resources::list_kind(call, "model"))
            .says("Lists the models that you may see.")
            .gives::<resources::ResourcesByKind>(200),
        Route::new("GET model", "/v1/models/{model}", DescribeModel, resources::get)
            .says("Returns the aliases and versions of a model.")
            .gives::<Resource>(200),
        Route::new("POST predict", "/v1/models/{model}/predict", Predict, predict::predict)
            .says("Scores a batch of rows without storing them.")
            .takes::<decode::FeatureRows>()
            .gives::<predict::Predictions>(200),
        Route::new("POST explain", "/v1/models/{model}/explain", Predict, explain::rows)
            .says("Returns the contribution of each feature to the scores of a batch of rows.")
            .query(&[&SCORE])
            .takes::<decode::FeatureRows>()
            .gives::<Explanation>(200),
        Route::new("POST version", "/v1/models/{model}/versions", Deploy, models::deploy)
            .says("Uploads and deploys a model version.")
            .query(&[&VERSION, &ALIAS, &FORCE, &REFERENCE, &TRAINED_UNTIL])
            .takes_as::<models::Upload>("multipart/form-data")
            .gives::<models::DeployedModel>(200),
        Route::new("GET model file", "/v1/models/{model}/files/{file}", Deploy, models::file)
            .says("Downloads a file of a version such as `risk@2`: `manifest.toml`, or a file that it lists.")
            .gives_as::<Binary>(200, BINARY),
        Route::new("PUT alias", "/v1/models/{model}/aliases/{alias}", Deploy, resources::put_alias)
            .says("Points an alias at a version. Bindings that use the alias switch to that version.")
            .query(&[&FORCE])
            .takes::<resources::Alias>()
            .gives::<Applied>(200),
        Route::new("DELETE model", "/v1/models/{model}", Deploy, resources::delete)
            .says("Removes a model, unless a binding uses it.")
            .gives::<Leftovers>(200)
            .gives::<Done>(204),
    ]
}

fn node() -> Vec<Route> {
    const READY: &str = "Readiness probe. Returns 200 if the node can serve requests, or 503 with a \
                         `reason`.";
    const STARTED: &str = "Startup probe. Returns 200 once replication has caught up, so that a rolling \
                           restart can continue. Otherwise it returns 503 with a `reason`.";
    const SAFE: &str = "Returns 200 if you can stop the node without losing rows or the quorum, or 503 with \
                        a `reason`.";

    let live = |name, path| {
        Route::open(name, path, |_| health::live())
            .says("Liveness probe. Returns 200 while the process responds.")
            .gives::<health::Probe>(200)
    };
    let check = |name, path, answer| {
        Route::open(name, path, answer).gives::<health::Probe>(200).gives::<health::Probe>(503)
    };
    vec![
        Route::open("GET openapi", "/openapi.json", |_| openapi::serve())
            .says("Returns the OpenAPI 3.1 description of all routes.")
            .gives::<Json>(200),
        Route::new("GET /metrics", "/metrics", Monitor, health::metrics)
            .says("Returns [metrics] in the Prometheus text format.")
            .gives_as::<String>(200, "text/plain"),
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
            .says("Returns the name, version and extensions of the server.")
            .gives::<ServerMetadataResponse>(200),
        Route::new("POST index", "/v2/repository/index", Connect, inference::index)
            .says("Lists the model versions that you may see.")
            .takes::<inference::Index>()
            .gives::<Vec<ModelIndex>>(200),
        Route::new("POST load", "/v2/repository/models/{model}/load", Predict, inference::load)
            .says("Returns 200 for a deployed model, because models are always loaded.")
            .takes::<inference::Load>()
            .gives::<Done>(200),
        Route::new("POST unload", "/v2/repository/models/{model}/unload", Predict, inference::unload)
            .says("Returns 409, because a model stays loaded until you remove it."),
        Route::new("GET all statistics", "/v2/models/stats", Connect, inference::statistics)
            .says("Returns inference statistics for all models that you may see.")
            .gives::<ModelStatisticsResponse>(200),
    ]
}

/// The Open Inference Protocol's routes for one model. Each exists with and without a version.
fn inference_models() -> Vec<Route> {
    let metadata = |name, path| {
        Route::new(name, path, DescribeModel, inference::model)
            .says("Describes the input and output tensors of a model.")
            .gives::<ModelMetadataResponse>(200)
    };
    let ready = |name, path| {
        Route::new(name, path, DescribeModel, inference::ready)
            .says("Returns 200 if the node can run the model.")
            .gives::<inference::ModelReady>(200)
    };
    let config = |name, path| {
        Route::new(name, path, DescribeModel, inference::config)
            .says("Returns the model's configuration in Triton's format.")
            .gives::<ModelConfig>(200)
    };
    let statistics = |name, path| {
        Route::new(name, path, DescribeModel, inference::statistics)
            .says("Returns the model's inference counts and durations on this node.")
            .gives::<ModelStatisticsResponse>(200)
    };
    let infer = |name, path| {
        Route::new(name, path, Predict, inference::infer)
            .says("Runs the model on tensors in JSON or binary format.")
            .takes::<inference::Request>()
            .gives::<inference::Head>(200)
            .gives_as::<Binary>(200, BINARY)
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
