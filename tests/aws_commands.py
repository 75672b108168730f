#!/usr/bin/env python3
"""Makes crates/runbook/src/aws/commands.txt: the commands and options of the AWS command line that `meshctl tools lint-runbook` knows.

They are read from the public package `awscli`, which brings AWS's service models (`botocore`) and its own commands (`aws s3 cp`,
`aws eks update-kubeconfig`, `wait`). The parser that the package builds for each command is asked, so renamed, hidden and
customised options are right, too.

    tests/aws_commands.py                       # installs the pinned awscli into a directory of its own, then writes the table
    tests/aws_commands.py --check               # the same, and compares with the table that is committed
    tests/aws_commands.py --check --newest      # what AWS has added since

The format of a line: service, command (with a subcommand after `.`), then the options without their dashes:

    *name   must be given            name+   takes one or more values      name/   a switch, with --no-name
    =name   by its place, no option  name?   takes a value or none         name^   a switch without --no-name
    @page   the options for paging   name%   binary: version 2 of the command line expects base64

`SERVICE COMMAND as OTHER` has the options of another command. `SERVICE ... NAMES` lists commands whose options are not in the table.
"""

import pathlib
import re
import subprocess
import sys
import tempfile

AWSCLI = "1.46.3"
TABLE = pathlib.Path(__file__).resolve().parent.parent / "crates/runbook/src/aws/commands.txt"

# What runbooks of services in several regions use. Commands of other services are not checked.
SERVICES = """acm apigateway apigatewayv2 application-autoscaling autoscaling backup cloudformation cloudfront cloudwatch configure dax
dynamodb ec2 ecr ecs efs eks elasticache elb elbv2 events firehose globalaccelerator health iam kafka kinesis kms lambda logs
opensearch rds route53 route53-recovery-cluster route53-recovery-control-config s3 s3api secretsmanager sns sqs ssm stepfunctions sts
wafv2""".split()

# Services with hundreds of commands: only those on these things are kept with their options.
PARTIAL = {
    "rds": r"(db-instance|db-cluster|read-replica|snapshot|global-cluster|db-proxy|event|tags|parameter-group|auth-token)",
    "autoscaling": r"(auto-scaling-group|desired-capacity|instance|process|refresh|polic|scheduled)",
    "ecs": r"^(?!.*(express|daemon|attributes|account|protection))",
    "globalaccelerator": r"^(?!.*(custom|byoip|cross-account))",
    "sns": r"^(?!.*(sms|platform|phone|endpoint))",
    "kms": r"^(?!.*(custom|mac|grant|import|derive))",
    "wafv2": r"web-acl",
    "ec2": r"-(instances?|instance-status|instance-attribute|images?|snapshots?|volumes?|address(es)?|tags|vpcs?|subnets?|regions"
    r"|availability-zones|security-groups?|security-group-(in|e)gress|security-group-rules|route(-tables?)?|nat-gateways?"
    r"|network-interfaces?|network-acls?|vpc-endpoints?|launch-templates?|key-pairs?)$",
    "iam": r"(role|user|polic|access-key|account|instance-profile)",
    "ssm": r"(parameter|command|session|automation|instance|document)",
    "cloudfront": r"(distribution|invalidation)",
    "elasticache": r"(cluster|replication-group|snapshot|failover)",
    "apigateway": r"(stage|rest-api|deployment|domain-name|mapping|export|usage|method|resource|account)",
    "apigatewayv2": r"(stage|api|deployment|domain-name|route|integration)",
    "backup": r"^(?!.*(framework|legal|report|restore-test|scan|tier|air-gapped|mpa|indexed)).*(job|vault|recovery-point|plan)",
    "opensearch": r"domain",
    "s3api": r"^(?!.*(inventory|analytics|metadata|intelligent|torrent|legal|retention|abac|directory|select|write-get|session|rename))",
    "cloudformation": r"(stack|change-set|export|template|deploy|package)",
    "logs": r"(log-|query|filter|retention|tail|export)",
    "lambda": r"(function|invoke|alias|version|event-source|permission|concurrency|layer)",
}

# What version 2 of the command line has besides. It is not on PyPI: github.com/aws/aws-cli, branch v2, awscli/customizations.
VERSION_2 = {
    "configure import": {"--csv": "*", "--profile-prefix": "", "--skip-invalid": "^"},
    "configure list-profiles": {},
    "configure sso": {"--use-device-code": "^", "--no-browser": "^"},
    "configure sso-session": {},
    "configure export-credentials": {"--format": ""},
    "configure agent-toolkit": {"--yes": "^"},
    "configure mfa-login": {"--update-profile": "", "--duration-seconds": "", "--serial-number": ""},
    "configure get": {"--sso-session": "", "--services": ""},
    "configure set": {"--sso-session": "", "--services": ""},
    "ecs monitor-express-gateway-service": {},
    "logs start-live-tail": {"--mode": ""},
    "logs tail": {"=group": "", "--since": "", "--follow": "^", "--format": "", "--filter-pattern": "", "--log-stream-names": "+",
                  "--log-stream-name-prefix": ""},
}
for copy in ("cp", "mv", "sync"):
    VERSION_2[f"s3 {copy}"] = {"--copy-props": "", "--no-overwrite": "^", "--progress-frequency": "", "--progress-multiline": "^"}

# The first three are the command line's own; the others are what they stand for, which each service calls otherwise.
PAGE = ["starting-token", "page-size", "max-items", "next-token", "max-results", "marker", "max-records"]
EVERYWHERE = {"cli_input_json", "cli_input_yaml", "generate_cli_skeleton", "help", "subcommand"}


def options(arguments, subcommands=None):
    """Each option of a command with its mark, as the package's own parser takes it."""
    from awscli.argparser import ArgTableArgParser

    result = {}
    for action in ArgTableArgParser(arguments, subcommands or {})._actions:
        if action.dest in EVERYWHERE:
            continue
        argument = arguments.get(action.dest.replace("_", "-"))
        binary = argument is not None and argument.cli_type_name == "blob" and not is_streamed(argument)
        kind = {None: "%" if binary else "", 0: "^", "?": "?", "*": "+", "+": "+", 1: "", 2: "+"}[action.nargs]
        for name in action.option_strings:
            result[name] = ("*" if action.required else "") + kind
        if not action.option_strings:
            result.update({f"={action.dest}{position or ''}": "" if action.nargs == 2 else kind for position in range(action.nargs == 2, -1, -1)})
    return result


def is_streamed(argument):
    model = getattr(argument, "argument_model", None)
    return model is None or bool(model.serialization.get("streaming"))


def commands():
    """All commands of SERVICES: the words after `aws`, and their options."""
    import awscli.clidriver

    services = awscli.clidriver.create_clidriver()._get_command_table()
    result = {}
    for service in SERVICES:
        for name, command in services[service].create_help_command().command_table.items():
            if type(command).__name__ == "WaitCommand":
                for waiter, item in command.create_help_command().command_table.items():
                    result[f"{service} wait {waiter}"] = options(item.arg_table)
                continue
            # Some options, such as `--delete` of `aws s3 sync`, are added when the subcommands are asked for.
            asked = getattr(command, "subcommand_table", None)
            below = asked if asked and getattr(command, "SUBCOMMANDS", None) else {}
            result[f"{service} {name}"] = options(command.arg_table, below)
            for subcommand, item in below.items():
                result[f"{service} {name} {subcommand}"] = options(item.arg_table)
    for words, more in VERSION_2.items():
        result.setdefault(words, {}).update(more)
    return result


def is_kept(service, command):
    return service not in PARTIAL or re.search(PARTIAL[service], command) is not None


def marks_of(result):
    marks = []
    for name, kind in result.items():
        bare = name.removeprefix("--")
        if bare in PAGE and "--starting-token" in result:
            continue
        if bare.startswith("no-") and "--" + bare.removeprefix("no-") in result:
            continue
        star, kind = ("*", kind[1:]) if kind.startswith("*") else ("", kind)
        if kind == "^" and "--no-" + bare in result:
            kind = "/"
        marks.append(f"{star}{bare}{kind}")
    # An option that must be given comes first; the rest is sorted, so that a new one is one word of a difference.
    places = [mark for mark in marks if mark.startswith("=")]
    named = sorted((mark for mark in marks if not mark.startswith("=")), key=lambda mark: (not mark.startswith("*"), mark))
    page = ["@page"] if "--starting-token" in result else []
    return " ".join([*places, *named, *page])


def rows(service, result):
    """The lines of one service. `found`: its commands with their options."""
    marks = {name.replace(" ", "."): marks_of(options) for name, options in sorted(result.items())}
    retained = {name: row for name, row in marks.items() if is_kept(service, name)}
    first = {}
    for name, row in retained.items():
        if not name.startswith("wait."):
            first.setdefault(row, name)
    for name, row in retained.items():
        same = first.get(row) if name.startswith("wait.") else None
        yield f"{service} {name} as {same}" if same else f"{service} {name} {row}".rstrip()
    if others := [name for name in marks if name not in retained]:
        yield " ".join([service, "...", *others])


def table():
    import awscli

    result = {}
    for words, item in commands().items():
        service, command = words.split(" ", 1)
        result.setdefault(service, {})[command] = item
    head = f"# Made by tests/aws_commands.py from awscli {awscli.__version__}, which describes the format.\n"
    return head + "".join(f"{row}\n" for service in sorted(result) for row in rows(service, result[service]))


def install(directory, *packages):
    command = [sys.executable, "-m", "pip", "install", "--quiet", "--disable-pip-version-check", "--target", directory, *packages]
    subprocess.run(command, check=True, timeout=600)
    sys.path.insert(0, directory)


def differences(new):
    """Lines that only one of the two tables has."""
    old, new = set(TABLE.read_text().splitlines()[1:]), set(new.splitlines()[1:])
    return [f"- {row}" for row in sorted(old - new)] + [f"+ {row}" for row in sorted(new - old)]


def main():
    with tempfile.TemporaryDirectory() as scratch:
        install(scratch, "awscli" if "--newest" in sys.argv else f"awscli=={AWSCLI}")
        created = table()
    if "--check" not in sys.argv:
        TABLE.parent.mkdir(parents=True, exist_ok=True)
        TABLE.write_text(created)
        return 0
    result = differences(created)
    print("\n".join([*result, f"{len(result) or 'no'} lines differ"]))
    return 1 if result else 0


if __name__ == "__main__":
    sys.exit(main())
