#!/usr/bin/env bash
# Refuses words that the glossary has replaced, in prose and in identifiers (snake_case, kebab-case and CamelCase).
set -euo pipefail
cd "$(dirname "$0")/.."
words='verdicts?|consent(s|ed)?|(dis|un)?armed|disarm|unprotected|unclosed|astray|unfit|fitness|surveys?|founders?|steer(s|ed|ing)?'
words+='|rehears(e|es|al|als)|outlets?|judgements?|notices|maip|way.home|look.whether|ask.lists?|right.to.write|set.aside'
words+='|run.is.held|held.runs?|proven.closed|for.good|by.itself|takes.writes'
words+='|name[-_]writer|why[-_]?not|left-at|--life|"blanks"|mod.alike|(?-i:STORMS)'
# These map old words to new ones, or read other people's documents.
exempt=(CHANGELOG.md 'LICENSE*' '*/glossary.md' {cli/src/args,crates/manifest/src}/suggest.rs crates/runbook/tests/runbooks
  crates/runbook/src/{document/outline,situation}.rs findings tests/fuzz/regressions tests/retired_words.sh)
status=0
git grep -InP "((?<![A-Za-z])|(?<=[a-z])(?=[A-Z]))(?!FoundEr)(?i:$words)(?![a-z])" -- "${exempt[@]/#/:!}" || status=$?
# git grep exits with 1 if nothing matches.
[ "$status" = 1 ]
