//! ReportRacks: a broker tells the active controller which other racks it can reach.

use crate::api::controller_gate::submit_error;
use crate::api::{Api, On, RequestContext};
use crate::schema::messages::report_racks::{ReportRacksRequest, ReportRacksResponse};

/// Key 10080.
pub(crate) struct ReportRacks;

impl Api for ReportRacks {
    type Request = ReportRacksRequest;
    type Response = ReportRacksResponse;
    const VERSIONS: std::ops::RangeInclusive<i16> = 0..=0;
    const ON: On = On::Controller;

    async fn handle(cx: &RequestContext, request: ReportRacksRequest) -> ReportRacksResponse {
        let error = cx.broker.controller.report_racks_here(request).await.err();
        ReportRacksResponse { error_code: error.map_or(0, |error| submit_error(cx, &error).code.code()) }
    }
}
