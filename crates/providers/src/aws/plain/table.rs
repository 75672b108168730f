//! The table of AWS's operations. `tests/aws_operations.py` makes it and describes its format; what a call needs of it is read
//! when it is called.

use std::borrow::Cow;

const TABLE: &str = include_str!("operations.txt");

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Protocol {
    /// With the version of its content type.
    Json(&'static str),
    RestJson,
    RestXml,
    Query,
    /// EC2's own kind of [`Protocol::Query`].
    Ec2,
}

#[derive(Debug)]
pub(crate) struct Service {
    /// As the AWS command line names it.
    pub name: &'static str,
    pub protocol: Protocol,
    pub host: &'static str,
    pub signing_name: &'static str,
    pub version: &'static str,
    /// The service's name in environment variables and profiles; words are joined by `_`.
    pub id: &'static str,
    /// The prefix of an operation in `x-amz-target`, or the service's XML namespace.
    pub target: &'static str,
    /// Endpoints whose names differ from the usual pattern.
    hosts: Vec<&'static str>,
    structures: Vec<&'static str>,
    /// Operations, their pages, waiters.
    rows: Vec<&'static str>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Operation {
    pub name: &'static str,
    pub input: Option<usize>,
    pub output: Option<usize>,
    pub method: &'static str,
    /// With `{NAME}` for what the input gives, and a query if it has a fixed one.
    pub path: &'static str,
    /// The body goes with its checksum.
    pub checksum: bool,
    /// The root element of an XML body.
    pub root: Option<&'static str>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Place {
    Body,
    Path,
    Query,
    Header,
    /// All headers whose names have this prefix.
    Headers,
    /// It is the whole body.
    Payload,
    Status,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Member {
    pub name: &'static str,
    pub wire: Cow<'static, str>,
    /// The option of the command line, where that has another name.
    pub option: Option<&'static str>,
    pub required: bool,
    pub place: Place,
    pub kind: Kind,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Kind {
    Text,
    Integer,
    Number,
    Boolean,
    /// Bytes, as base64.
    Blob,
    Any,
    /// An idempotency token, which is generated if the input has no token.
    Token,
    Seconds,
    Iso8601,
    Rfc822,
    Structure(usize),
    /// `flat`: without an element or a level of its own.
    List {
        of: &'static str,
        item: Option<&'static str>,
        flat: bool,
    },
    Map {
        of: &'static str,
        names: (&'static str, &'static str),
    },
}

impl Service {
    pub(crate) fn find(name: &str) -> Option<Self> {
        let start = TABLE.find(&format!("\nservice {name} "))? + 1;
        let text = TABLE.get(start..)?;
        let text = text.get(..text.find("\nservice ").map_or(text.len(), |end| end + 1))?;
        // A structure can begin with a member named `service`, but no member is followed by a space.
        let mut lines = text.lines();
        let mut head = lines.next()?.split(' ').skip(1);
        let mut next = || head.next().unwrap_or_default();
        let (name, protocol, host, signing_name, version, id, target) =
            (next(), next(), next(), next(), next(), next(), next());
        let protocol = match protocol {
            "rest-json" => Protocol::RestJson,
            "rest-xml" => Protocol::RestXml,
            "query" => Protocol::Query,
            "ec2" => Protocol::Ec2,
            json => Protocol::Json(json.strip_prefix("json-")?),
        };
        let (hosts, lines): (Vec<_>, Vec<_>) = lines.partition(|line| line.starts_with("host "));
        let (rows, structures) = lines.into_iter().partition(|line| line.starts_with(['.', '~', '!']));
        Some(Self { name, protocol, host, signing_name, version, id, target, hosts, structures, rows })
    }

    /// By the name of the API or that of the command line: case and dashes do not count.
    pub(crate) fn operation(&self, name: &str) -> Option<Operation> {
        self.row('.', name).and_then(|(name, rest)| Operation::read(name, rest))
    }

    /// The row that begins with `mark` and this name, and what follows it.
    pub(crate) fn row(&self, mark: char, name: &str) -> Option<(&'static str, &'static str)> {
        self.rows
            .iter()
            .find_map(|row| row.strip_prefix(mark)?.split_once(' ').filter(|(known, _)| is_same(known, name)))
    }

    #[cfg(test)]
    pub(crate) fn names(&self, mark: char) -> impl Iterator<Item = &'static str> {
        self.rows.iter().filter_map(move |row| row.strip_prefix(mark)?.split(' ').next())
    }

    pub(crate) fn members(&self, structure: usize) -> impl Iterator<Item = Member> {
        let line = self.structures.get(structure).copied().unwrap_or_default();
        line.split(' ').filter_map(Member::read)
    }

    pub(crate) fn member_on_the_wire(&self, structure: usize, name: &str) -> Option<Member> {
        self.members(structure).find(|member| member.wire == name)
    }

    /// Name of its endpoint, and the region that calls to it are signed for if that is another one.
    pub(crate) fn endpoint(
        &self,
        region: &str,
        partition: &str,
        fips: bool,
        dual: bool,
    ) -> (String, Option<&'static str>) {
        let variant = format!("{}{}", if fips { "+fips" } else { "" }, if dual { "+dual" } else { "" });
        let known = [region, partition].into_iter().find_map(|place| {
            let key = format!("host {place}{variant} ");
            self.hosts.iter().find_map(|line| line.strip_prefix(key.as_str()))
        });
        if let Some(known) = known {
            let (host, signed_for) = known.split_once(' ').map_or((known, None), |(host, region)| (host, Some(region)));
            return (host.replace("{region}", region), signed_for);
        }
        let key = format!("\npartition {partition} ");
        let suffixes = TABLE.split_once(key.as_str()).and_then(|(_, rest)| rest.lines().next()?.split_once(' '));
        let (usual, with_ipv6) = suffixes.unwrap_or(("amazonaws.com", "api.aws"));
        let suffix = if dual { with_ipv6 } else { usual };
        (format!("{}{}.{region}.{suffix}", self.host, if fips { "-fips" } else { "" }), None)
    }
}

/// `describe-db-instances` and `DescribeDBInstances` are the same.
pub(crate) fn is_same(one: &str, other: &str) -> bool {
    letters(one).eq(letters(other))
}

fn letters(text: &str) -> impl Iterator<Item = u8> {
    text.bytes().filter(|byte| *byte != b'-').map(|byte| byte.to_ascii_lowercase())
}

impl Operation {
    fn read(name: &'static str, rest: &'static str) -> Option<Self> {
        let mut words = rest.split(' ');
        let mut structure = || words.next().and_then(|number| number.parse().ok());
        let (input, output) = (structure(), structure());
        let method = words.next().unwrap_or("POST");
        Some(Self {
            name,
            input,
            output,
            method: method.trim_end_matches('#'),
            path: words.next().unwrap_or("/"),
            checksum: method.ends_with('#'),
            root: words.next(),
        })
    }
}

impl Member {
    fn read(token: &'static str) -> Option<Self> {
        let (head, kind) = token.split_once(':')?;
        let (head, required) = head.strip_prefix('*').map_or((head, false), |head| (head, true));
        let place = match head.as_bytes().first()? {
            b'/' => Place::Path,
            b'?' => Place::Query,
            b'^' => Place::Header,
            b'%' => Place::Headers,
            b'@' => Place::Payload,
            b'#' => Place::Status,
            _ => Place::Body,
        };
        let head = if place == Place::Body { head } else { head.get(1..)? };
        let (head, option) = head.split_once('~').map_or((head, None), |(head, option)| (head, Some(option)));
        let (name, wire) = head.split_once('=').map_or((head, None), |(name, wire)| (name, Some(wire)));
        let wire = match wire {
            None => Cow::Borrowed(name),
            Some("") => Cow::Owned(format!("{}{}", name.get(..1)?.to_ascii_lowercase(), name.get(1..)?)),
            Some(other) => Cow::Borrowed(other),
        };
        Some(Self { name, wire, option, required, place, kind: Kind::read(kind) })
    }
}

impl Kind {
    pub(crate) fn read(code: &'static str) -> Self {
        let named = |rest: &'static str| match rest.strip_prefix('(').and_then(|rest| rest.split_once(')')) {
            Some((names, of)) => (Some(names), of),
            None => (None, rest),
        };
        if let Some((flat, rest)) =
            code.strip_prefix('[').map(|rest| (false, rest)).or(code.strip_prefix('!').map(|rest| (true, rest)))
        {
            let (item, of) = named(rest);
            return Self::List { of, item, flat };
        }
        if let Some(rest) = code.strip_prefix('{') {
            let (names, of) = named(rest);
            return Self::Map { of, names: names.and_then(|names| names.split_once(',')).unwrap_or(("key", "value")) };
        }
        match code {
            "s" => Self::Text,
            "i" => Self::Integer,
            "f" => Self::Number,
            "b" => Self::Boolean,
            "B" => Self::Blob,
            "u" => Self::Token,
            "e" => Self::Seconds,
            "d" => Self::Iso8601,
            "r" => Self::Rfc822,
            number => number.parse().map_or(Self::Any, Self::Structure),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn service(name: &str) -> Service {
        Service::find(name).expect("it is in the table")
    }

    #[test]
    fn every_row_of_the_table_is_understood() {
        let names = TABLE.lines().filter_map(|line| line.strip_prefix("service ")?.split(' ').next());
        let mut operations = 0;
        for service in names.map(service) {
            for (at, line) in service.structures.iter().enumerate() {
                let members = service.members(at).inspect(|member| assert!(known(&service, member.kind), "{line}"));
                assert_eq!(members.count(), line.split(' ').filter(|token| *token != "-").count(), "{line}");
            }
            for row in service.rows.iter().filter_map(|row| row.strip_prefix('.')) {
                let name = row.split(' ').next().expect("a name");
                let operation = service.operation(name).expect("it is read");
                let structures = [operation.input, operation.output];
                assert!(structures.into_iter().flatten().all(|at| at < service.structures.len()), "{row}");
                operations += 1;
            }
        }
        assert!(operations > 1_000, "{operations}");
    }

    fn known(service: &Service, kind: Kind) -> bool {
        match kind {
            Kind::Structure(number) => number < service.structures.len(),
            Kind::List { of, .. } | Kind::Map { of, .. } => known(service, Kind::read(of)),
            Kind::Any
            | Kind::Text
            | Kind::Integer
            | Kind::Number
            | Kind::Boolean
            | Kind::Blob
            | Kind::Token
            | Kind::Seconds
            | Kind::Iso8601
            | Kind::Rfc822 => true,
        }
    }

    #[test]
    fn operations_are_found_by_the_names_of_the_api_and_of_the_command_line() {
        let rds = service("rds");
        let found = rds.operation("describe-db-instances").expect("it is there");
        assert_eq!(found.name, "DescribeDBInstances");
        assert_eq!(rds.operation("DescribeDBInstances"), Some(found));
        assert_eq!(rds.operation("describe-db"), None);
        let eks = service("eks").operation("UpdateNodegroupConfig").expect("it is there");
        assert_eq!((eks.method, eks.path), ("POST", "/clusters/{name}/node-groups/{nodegroupName}/update-config"));
        let s3 = service("s3api").operation("put-bucket-replication").expect("it is there");
        assert!(s3.checksum && s3.method == "PUT", "{s3:?}");
        assert!(Service::find("nothing").is_none());
    }

    #[test]
    fn endpoints_have_the_names_that_aws_gives_them() {
        for (name, region, partition, fips, dual, host, signed_for) in [
            ("ecs", "us-west-2", "aws", false, false, "ecs.us-west-2.amazonaws.com", None),
            ("ecs", "cn-north-1", "aws-cn", false, false, "ecs.cn-north-1.amazonaws.com.cn", None),
            ("ecs", "us-west-2", "aws", true, false, "ecs-fips.us-west-2.amazonaws.com", None),
            ("ecs", "us-west-2", "aws", false, true, "ecs.us-west-2.api.aws", None),
            ("eks", "us-west-2", "aws", true, false, "fips.eks.us-west-2.amazonaws.com", None),
            ("eks", "us-gov-west-1", "aws-us-gov", true, false, "eks.us-gov-west-1.amazonaws.com", None),
            ("cloudwatch", "eu-west-1", "aws", false, false, "monitoring.eu-west-1.amazonaws.com", None),
            ("route53", "us-west-2", "aws", false, false, "route53.amazonaws.com", Some("us-east-1")),
            ("iam", "us-gov-east-1", "aws-us-gov", false, false, "iam.us-gov.amazonaws.com", Some("us-gov-west-1")),
        ] {
            let found = service(name).endpoint(region, partition, fips, dual);
            assert_eq!(found, (host.to_owned(), signed_for), "{name} in {region}");
        }
    }
}
