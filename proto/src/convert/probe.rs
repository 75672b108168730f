use mesh_core::manifest::{
    Alarm, Check, Decimal, DnsRecord, Metric, MissingData, PostgresqlRole, Probe, Threshold, Vantage,
};

use super::prelude::*;
use crate::path::PathStyle;

enums! {
    v1::DnsRecord, "DnsRecord" => DnsRecord { A, Aaaa, Cname, Txt }
    v1::PostgresqlRole, "PostgresqlRole" => PostgresqlRole { Any, Active }
    v1::MissingData, "MissingData" => MissingData { Unknown, Passing }
}

messages! {
    Check => Check {
        name,
        probe,
        interval as interval_ms,
        timeout as timeout_ms,
        failure_threshold,
        success_threshold,
        critical,
        observe_only,
        from as vantage,
    };
    Metric => CloudwatchMetric { namespace, metric, dimensions, divided_by, published_in };
    Alarm => CloudwatchAlarm { alarm, published_in };
    Threshold => Threshold { above, below };
}

oneofs! {
    Probe => check::Probe paths(PathStyle::Oneof) {
        Http {
            urls,
            expect_status: HTTP_STATUS,
            body_contains,
            latency_max as latency_max_ms,
            ca_file,
            host,
            server_name,
        } in HttpProbe,
        Tcp { addresses } in TcpProbe,
        Grpc { targets, service, latency_max as latency_max_ms, ca_file, server_name } in GrpcProbe,
        Dns { names, servers, record, answer } in DnsProbe,
        Postgresql { resource, role, lag_max as lag_max_ms, lag_bytes_max } in PostgresqlProbe,
        AwsStatus { resource } in AwsStatusProbe,
        Cloudwatch { metrics, statistic, period as period_ms, datapoints, threshold, missing } in CloudwatchProbe,
        Alarm { alarms } in AlarmProbe,
        Prometheus { urls, query, threshold, missing, ca_file, token_file } in PrometheusProbe,
    };
}

impl Field<i32> for Vantage {
    fn to_wire(&self) -> i32 {
        i32::from(match self {
            Self::Own => v1::Vantage::Own,
            Self::Others => v1::Vantage::Others,
            Self::Both => v1::Vantage::Both,
        })
    }

    fn from_wire(wire: i32, at: FieldPath<'_>, _: Limits) -> Decoded<Self> {
        Ok(match decode_enum(wire, at)? {
            v1::Vantage::Own => Self::Own,
            v1::Vantage::Others => Self::Others,
            v1::Vantage::Both | v1::Vantage::Unspecified => Self::Both,
        })
    }
}

impl Field<i64> for Decimal {
    fn to_wire(&self) -> i64 {
        self.millionths()
    }

    fn from_wire(wire: i64, at: FieldPath<'_>, _: Limits) -> Decoded<Self> {
        Self::from_millionths(wire)
            .ok_or_else(|| at.refuse(format!("{wire} millionths exceed the largest supported threshold")))
    }
}
