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
    predict, processors, query, resources,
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
            .says("The row with its version, and which binding and model version scored it.")
            .query(&[&AFFINITY])
            .gives::<Keyed<Stored>>(200),
        put("POST row").says(
            "Writes the row in the body. Returns its version and the scores, and on request the previous \
             row.",
        ),
        put("PUT row").says("Writes the row, as POST does."),
        Route::new("DELETE row", ROW, Write, rows::remove)
            .keyed()
            .says("Removes the row. Returns the previous row.")
            .query(&[&AFFINITY, &IF_VERSION, &DEADLINE_MS])
            .gives::<Keyed<Removed>>(200),
        Route::new("POST execute", "/v1/maps/{map}/rows/{key}/execute", Update, rows::execute)
            .keyed()
            .says("Runs a SQL update on the row, atomically. Returns the new row.")
            .query(&[&AFFINITY, &DEADLINE_MS])
            .takes::<rows::Execute>()
            .gives::<Keyed<Stored>>(200),
        Route::new("PUT ttl", "/v1/maps/{map}/rows/{key}/ttl", Update, rows::set_ttl)
            .keyed()
            .says("Gives the row a new time to live, or none.")
            .query(&[&AFFINITY])
            .takes::<rows::Ttl>()
            .gives::<Keyed<rows::Versioned>>(200),
        Route::new("POST dry run", "/v1/maps/{map}/rows/{key}/predict", Read, rows::predict)
            .says("The row with the rolling features and the scores that it would get. Nothing is stored.")
            .query(&[&AFFINITY, &TIME_UNIT])
            .takes::<Contents>()
            .gives::<Keyed<Stored>>(200),
        Route::new("GET explanation", "/v1/maps/{map}/rows/{key}/explain", Read, explain::row)
            .says("Each feature's contribution to the row's score, by the revision that scored it.")
            .query(&[&AFFINITY, &SCORE])
            .gives::<Explanation>(200),
        Route::new("GET features", "/v1/maps/{map}/features/{entity}", Read, rows::features)
            .says(
                "The rolling features of an entity, or the context windows of another: what its next event \
                 would get.",
            )
            .query(&[&AT, &ENTITY])
            .gives::<rows::EntityFeatures>(200),
        Route::new("DELETE features", "/v1/maps/{map}/features/{entity}", Update, rows::forget)
            .says(
                "Forgets an entity: drops what rolling features and context windows keep of it. Its rows \
                 stay.",
            )
            .query(&[&ENTITY])
            .gives::<rows::Forgotten>(200),
        Route::new("POST forget", "/v1/maps/{map}/forget", Update, rows::forget_idle)
            .says("Forgets all entities that have been idle for at least the given time.")
            .takes::<rows::Idle>()
            .gives::<rows::Forgotten>(200),
    ]
}

fn many_rows() -> Vec<Route> {
    vec![
        Route::new("POST rows", "/v1/maps/{map}/rows", Write, batch::put)
            .keyed()
            .says("Writes a batch of rows. Returns the version and the scores of each.")
            .query(&[&IF, &TTL_MS, &RESCORE, &TIME_UNIT, &HISTORY, &LABEL_DELAY, &SKIP_ERRORS])
            .takes::<decode::Records>()
            .gives_each::<Written>(),
        Route::new("POST batch update", "/v1/maps/{map}/update", Update, batch::update)
            .keyed()
            .says(
                "Sets some columns of a batch of rows, and creates none. A key without a row is an error at \
                 its index.",
            )
            .query(&[&TIME_UNIT, &SKIP_ERRORS])
            .takes::<decode::Records>()
            .gives_each::<Written>(),
        Route::new("POST batch execute", "/v1/maps/{map}/execute", Update, batch::execute)
            .keyed()
            .says(
                "Runs a SQL update on the rows of a batch of keys, on each atomically. Returns the new rows.",
            )
            .takes::<batch::BatchExecute>()
            .gives_each::<Stored>(),
        Route::new("POST batch get", "/v1/maps/{map}/get", Read, batch::get)
            .says("The rows of a batch of keys; null where there is none.")
            .takes::<decode::Keys>()
            .gives::<Rows<Option<batch::RowAnswer<Stored>>>>(200),
        Route::new("POST batch delete", "/v1/maps/{map}/delete", Write, batch::remove)
            .keyed()
            .says("Removes the rows of a batch of keys.")
            .takes::<decode::Keys>()
            .gives_each::<batch::Deleted>(),
        Route::new("GET rows", "/v1/maps/{map}/rows", Read, query::rows)
            .says("The rows that satisfy a SQL condition, in no order.")
            .query(&[&WHERE, &PARAMETERS, &LIMIT])
            .gives::<Rows<Keyed<Stored>>>(200),
        Route::new("GET count", "/v1/maps/{map}/count", Read, query::count)
            .says("The number of rows that satisfy a SQL condition, or have no score of a binding.")
            .query(&[&WHERE, &PARAMETERS, &WITHOUT_SCORE])
            .gives::<query::Count>(200),
        Route::new("POST sql", "/v1/sql", Select, sql::run)
            .says("The result of a `SELECT` over one map.")
            .takes::<sql::Sql>()
            .gives::<sql::ResultSet>(200),
        Route::new("GET events", "/v1/maps/{map}/events", Read, events::subscribe)
            .says("Server-sent events: the rows that satisfy a SQL condition, then every change.")
            .query(&[&WHERE, &PARAMETERS, &KINDS, &SNAPSHOT, &FROM])
            .gives_as::<events::Events>(200, "text/event-stream"),
    ]
}

fn all_resources() -> Vec<Route> {
    vec![
        Route::new("GET resources", "/v1/resources/{kind}", ByKind, resources::list)
            .says("The resources of one kind that the caller may see.")
            .gives::<Resources>(200),
        Route::new("PUT resource", "/v1/resources/{kind}/{name}", ByKind, resources::put)
            .says("Creates or changes a resource. It takes the grants of its kind.")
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
            .says("The maps that the caller may see.")
            .gives::<resources::ResourcesByKind>(200),
        Route::new("GET map", MAP, Describe, resources::get)
            .says("The spec and the status of a map.")
            .gives::<Resource>(200),
        Route::new("PUT map", MAP, Define, resources::put_map)
            .says("Creates or changes a map by its spec or its schema file; a plain map without a body.")
            .query(&[&DRY_RUN, &FORCE])
            .takes::<resources::Spec>()
            .gives::<Applied>(200),
        Route::new("DELETE map", MAP, Define, resources::delete)
            .says("Drops a map with all its rows.")
            .gives::<Done>(204),
        Route::new("GET bindings", "/v1/bindings", Connect, |call| resources::list_kind(call, "binding"))
            .says("The bindings that the caller may see.")
            .gives::<resources::ResourcesByKind>(200),
        Route::new("PUT binding", BINDING, Define, resources::put_binding)
            .says("Creates or changes a binding by its spec or its file.")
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
            .says("The models that the caller may see.")
            .gives::<resources::ResourcesByKind>(200),
        Route::new("GET model", "/v1/models/{model}", DescribeModel, resources::get)
            .says("The aliases and versions of a model.")
            .gives::<Resource>(200),
        Route::new("POST predict", "/v1/models/{model}/predict", Predict, predict::predict)
            .says("Scores a batch of rows, and stores nothing.")
            .takes::<decode::FeatureRows>()
            .gives::<predict::Predictions>(200),
        Route::new("POST explain", "/v1/models/{model}/explain", Predict, explain::rows)
            .says("Each feature's contribution to a score, for a batch of rows. Nothing is stored.")
            .query(&[&SCORE])
            .takes::<decode::FeatureRows>()
            .gives::<Explanation>(200),
        Route::new("POST version", "/v1/models/{model}/versions", Deploy, models::deploy)
            .says("Deploys a version from its files.")
            .query(&[&VERSION, &ALIAS, &FORCE, &REFERENCE, &TRAINED_UNTIL])
            .takes_as::<models::Upload>("multipart/form-data")
            .gives::<models::DeployedModel>(200),
        Route::new("GET model file", "/v1/models/{model}/files/{file}", Deploy, models::file)
            .says("`manifest.toml` of a version such as `risk@2`, or a file that it names.")
            .gives_as::<Binary>(200, BINARY),
        Route::new("PUT alias", "/v1/models/{model}/aliases/{alias}", Deploy, resources::put_alias)
            .says("Moves an alias, and the bindings that follow it.")
            .query(&[&FORCE])
            .takes::<resources::Alias>()
            .gives::<Applied>(200),
        Route::new("DELETE model", "/v1/models/{model}", Deploy, resources::delete)
            .says("Removes a model that no binding names.")
            .gives::<Leftovers>(200)
            .gives::<Done>(204),
    ]
}

fn node() -> Vec<Route> {
    const READY: &str = "200 when the node answers for any partition, itself or through another node, and is \
                         not drained because of a bad link; otherwise 503 with a `reason`.";
    const STARTED: &str = "200 when a rollout may proceed: this node's replicas are complete, and every \
                           partition has as many copies as the nodes that are up allow; otherwise 503 with a \
                           `reason`.";
    const SAFE: &str = "200 when the node can be stopped by SIGTERM: no row is lost, and the others keep a \
                        quorum; otherwise 503 with a `reason`.";

    let live = |name, path| {
        Route::open(name, path, |_| health::live())
            .says("200 while the process answers.")
            .gives::<health::Probe>(200)
    };
    let check = |name, path, answer| {
        Route::open(name, path, answer).gives::<health::Probe>(200).gives::<health::Probe>(503)
    };
    vec![
        Route::open("GET openapi", "/openapi.json", |_| openapi::serve())
            .says("All routes, described in OpenAPI 3.1.")
            .gives::<Json>(200),
        Route::new("GET /metrics", "/metrics", Monitor, health::metrics)
            .says("[Metrics] in Prometheus's text format.")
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
            .says("The name, version and extensions of the server.")
            .gives::<ServerMetadataResponse>(200),
        Route::new("POST index", "/v2/repository/index", Connect, inference::index)
            .says("The model versions that the caller may see.")
            .takes::<inference::Index>()
            .gives::<Vec<ModelIndex>>(200),
        Route::new("POST load", "/v2/repository/models/{model}/load", Predict, inference::load)
            .says("200 for a deployed model, which is always loaded.")
            .takes::<inference::Load>()
            .gives::<Done>(200),
        Route::new("POST unload", "/v2/repository/models/{model}/unload", Predict, inference::unload)
            .says("409: a model stays loaded until it is removed."),
        Route::new("GET all statistics", "/v2/models/stats", Connect, inference::statistics)
            .says("The statistics of all models that the caller may see.")
            .gives::<ModelStatisticsResponse>(200),
    ]
}

/// The Open Inference Protocol's routes for one model. Each exists with and without a version.
fn inference_models() -> Vec<Route> {
    let metadata = |name, path| {
        Route::new(name, path, DescribeModel, inference::model)
            .says("The tensors that a model takes and gives.")
            .gives::<ModelMetadataResponse>(200)
    };
    let ready = |name, path| {
        Route::new(name, path, DescribeModel, inference::ready)
            .says("200 when the node can run the model.")
            .gives::<inference::ModelReady>(200)
    };
    let config = |name, path| {
        Route::new(name, path, DescribeModel, inference::config)
            .says("The model's configuration, in Triton's form.")
            .gives::<ModelConfig>(200)
    };
    let statistics = |name, path| {
        Route::new(name, path, DescribeModel, inference::statistics)
            .says("Rows, runs and their times at this node.")
            .gives::<ModelStatisticsResponse>(200)
    };
    let infer = |name, path| {
        Route::new(name, path, Predict, inference::infer)
            .says("Runs the model on tensors, JSON or binary.")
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
