//! The regions on a map of the world, with their services and the moves in progress.
//!
//! The map shows the part of the world that has regions. A region without a known place, or without room for its label,
//! is listed below the map.

use std::collections::BTreeMap;

use maud::{Markup, html};

use crate::run::RunView;
use crate::status::{MeshStatus, RegionView};
use crate::text;

/// The size of the drawing, in its own units. A unit is about one pixel on a phone.
const WIDTH: i32 = 360;
const HEIGHT: i32 = 190;
/// The space between the outermost regions and the edge.
const MARGIN: i32 = 42;
/// Tenths of a unit per degree. The coasts are too rough for a closer view.
const SCALE_MAX: i32 = 40;
/// The height of a line of a label, and a generous width of a letter.
const LINE_HEIGHT: i32 = 12;
const CHAR_WIDTH: i32 = 6;
/// The distance that labels keep from the middle of a region's dot.
const LABEL_CLEARANCE: i32 = 7;
/// The distance between the places that are tried for a label.
const GRID: usize = 6;
/// Longest name on the map.
const NAME_MAX: usize = 18;

/// Longitude and latitude of the AWS regions, to the degree.
#[rustfmt::skip]
const REGION_COORDINATES: &[(&str, i32, i32)] = &[
    ("af-south-1", 18, -34), ("ap-east-1", 114, 22), ("ap-east-2", 122, 25), ("ap-northeast-1", 140, 36),
    ("ap-northeast-2", 127, 38), ("ap-northeast-3", 136, 35), ("ap-south-1", 73, 19), ("ap-south-2", 78, 17),
    ("ap-southeast-1", 104, 1), ("ap-southeast-2", 151, -34), ("ap-southeast-3", 107, -6), ("ap-southeast-4", 145, -38),
    ("ap-southeast-5", 102, 3), ("ap-southeast-6", 175, -37), ("ap-southeast-7", 101, 14), ("ca-central-1", -74, 46),
    ("ca-west-1", -114, 51), ("cn-north-1", 116, 40), ("cn-northwest-1", 106, 38), ("eu-central-1", 9, 50),
    ("eu-central-2", 9, 47), ("eu-north-1", 18, 59), ("eu-south-1", 9, 45), ("eu-south-2", -1, 42), ("eu-west-1", -6, 53),
    ("eu-west-2", 0, 52), ("eu-west-3", 2, 49), ("il-central-1", 35, 32), ("me-central-1", 55, 25), ("me-south-1", 51, 26),
    ("mx-central-1", -100, 21), ("sa-east-1", -47, -24), ("us-east-1", -77, 39), ("us-east-2", -83, 40),
    ("us-gov-east-1", -83, 40), ("us-gov-west-1", -120, 46), ("us-west-1", -122, 37), ("us-west-2", -120, 46),
];

/// Rough coasts as an SVG path of longitudes and latitudes: the Americas, Greenland, Africa, Eurasia, then islands.
const LAND: &str = "M-166 68-156 71-128 70-110 68-95 69-86 68-94 60-82 55-80 51-77 56-78 62-70 60-64 60-56 52-66 49-60 46\
    -70 43-74 40-76 35-81 31-80 25-84 30-90 29-97 28-97 21-94 18-90 21-87 21-88 16-83 15-83 10-77 8-72 12-62 10-51 4-50 0\
    -35-6-39-13-41-22-48-26-54-35-58-38-65-41-68-51-66-55-74-52-73-38-70-19-76-14-81-5-78 3-79 8-85 10-88 13-96 16-105 20\
    -113 31-110 23-117 33-121 35-124 40-124 48-134 58-147 61-162 55-158 59-165 61Z\
    M-68 77-45 83-20 81-22 70-40 65-44 60-52 65-56 74Z\
    M-6 36 10 37 11 34 19 30 22 33 32 31 37 19 43 11 51 12 48 5 39-5 41-15 35-22 32-29 26-34 18-34 12-18 13-10 9-1 9 4 4 6\
    -8 4-17 14-16 22-10 30Z\
    M-9 37-9 43-1 44-4 48 2 51 8 54 9 57 11 54 20 55 24 59 29 60 22 60 24 66 17 61 19 60 14 55 11 59 6 58 5 62 15 68 26 71 \
    41 67 60 69 72 72 104 77 113 73 140 72 160 70 180 69 179 63 164 60 157 51 156 58 143 59 136 55 141 52 136 44 128 40 \
    129 35 126 35 125 40 118 39 122 37 120 35 122 30 116 23 106 20 109 13 105 9 100 13 104 1 98 8 97 17 91 22 80 15 78 8 \
    73 17 72 21 66 25 57 26 49 30 51 24 56 26 60 22 53 16 44 13 35 28 34 31 36 37 27 37 26 40 23 37 19 42 13 46 12 44 18 40 \
    16 38 15 40 9 44 3 43 0 39-2 37-6 36Z\
    M-5 50 1 51 2 53-2 56-3 59-6 58-5 55-3 54-5 52ZM-10 52-6 52-6 55-10 54ZM-24 65-15 66-14 65-19 63Z\
    M130 32 135 33 141 35 142 41 145 44 142 45 139 38 132 35ZM95 5 104-1 106-6 115-8 106-7 101-3Z\
    M109 1 117 7 119 1 116-4 110-3ZM131-1 145-4 150-10 139-8ZM120 18 122 18 126 7 122 7ZM44-25 44-16 49-12 50-16 47-25Z\
    M114-22 122-18 131-12 137-12 140-18 142-11 153-26 150-37 144-39 137-34 130-32 116-35Z\
    M173-35 178-38 175-41 170-47 167-46 174-40Z";

type Point = (i32, i32);

/// What runs there, then what is wrong.
fn lines(region: &RegionView<'_>) -> Vec<String> {
    let summarize = |services: &[&str]| match services {
        [only] => text::truncate(only, NAME_MAX),
        many => format!("{} services", many.len()),
    };
    let runs = match (region.active.is_empty(), region.standby_count) {
        (false, _) => format!("runs {}", summarize(&region.active)),
        (true, 0) => "no service".to_owned(),
        (true, _) => "standby".to_owned(),
    };
    let problems = [
        (!region.down.is_empty()).then(|| format!("down: {}", summarize(&region.down))),
        (!region.suspect.is_empty()).then(|| format!("suspect: {}", summarize(&region.suspect))),
        (region.agents_missing > 0).then(|| format!("agents missing: {}", region.agents_missing)),
    ];
    std::iter::once(runs).chain(problems.into_iter().flatten().next()).collect()
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Rect {
    x: i32,
    y: i32,
    width: i32,
    height: i32,
}

impl Rect {
    const fn overlaps(self, other: Self) -> bool {
        self.x < other.x + other.width
            && other.x < self.x + self.width
            && self.y < other.y + other.height
            && other.y < self.y + self.height
    }

    fn nearest(self, (x, y): Point) -> Point {
        (x.clamp(self.x, self.x + self.width), y.clamp(self.y, self.y + self.height))
    }
}

/// The part of the world that is shown.
struct Viewport {
    /// Tenths of a unit per degree.
    scale: i32,
    /// Where longitude 0 meets the equator.
    origin: Point,
}

impl Viewport {
    fn around(locations: &[Point]) -> Self {
        let span = |axis: fn(&Point) -> i32| {
            let (low, high) =
                (locations.iter().map(axis).min().unwrap_or(0), locations.iter().map(axis).max().unwrap_or(0));
            ((low + high) / 2, (high - low).max(1))
        };
        let ((longitude, wide), (latitude, high)) = (span(|location| location.0), span(|location| location.1));
        let scale = ((WIDTH - 2 * MARGIN) * 10 / wide).min((HEIGHT - 2 * MARGIN) * 10 / high).min(SCALE_MAX);
        Self { scale, origin: (WIDTH / 2 - longitude * scale / 10, HEIGHT / 2 + latitude * scale / 10) }
    }

    const fn point(&self, (longitude, latitude): Point) -> Point {
        (self.origin.0 + longitude * self.scale / 10, self.origin.1 - latitude * self.scale / 10)
    }

    fn transform(&self) -> String {
        let scale = f64::from(self.scale) / 10.0;
        format!("translate({} {}) scale({scale} -{scale})", self.origin.0, self.origin.1)
    }
}

pub(super) fn map(view: &MeshStatus, active_runs: &[RunView]) -> Markup {
    let regions = RegionView::all(view);
    if regions.is_empty() {
        return html! {};
    }
    let locations: Vec<(&str, Point)> = regions.keys().filter_map(|name| Some((*name, coordinates(name)?))).collect();
    let viewport = Viewport::around(&locations.iter().map(|(_, location)| *location).collect::<Vec<_>>());
    let dots: BTreeMap<&str, Point> =
        locations.iter().map(|(name, location)| (*name, viewport.point(*location))).collect();
    let labels = labels(&regions, &dots);
    let moves = active_runs.iter().map(|active| &active.run.plan).filter(|plan| plan.from != plan.to);
    let moves = moves.filter_map(|plan| Some((*dots.get(plan.from.as_str())?, *dots.get(plan.to.as_str())?)));
    html! {
        section.map {
            h2 { "Map" }
            @if !labels.is_empty() {
                svg viewBox={ "0 0 " (WIDTH) " " (HEIGHT) } role="group" aria-label="Regions on a map" {
                    path.land transform=(viewport.transform()) d=(LAND) {}
                    marker #tip viewBox="0 0 6 6" refX="10" refY="3" markerWidth="5" markerHeight="5" orient="auto" {
                        path d="M0 0 6 3 0 6Z" {}
                    }
                    @for (from, to) in moves { path.way d=(arc(from, to)) marker-end="url(#tip)" {} }
                    @for (name, region) in &regions {
                        @if let Some((dot, label)) = dots.get(name).zip(labels.get(name)) { (pin(name, region, *dot, *label)) }
                    }
                }
            }
            @for (name, region) in regions.iter().filter(|(name, _)| !labels.contains_key(*name)) {
                p { (region.indicator().icon()) b { (name) } ": " (lines(region).join(", ")) small { " (not on the map)" } }
            }
        }
    }
}

fn coordinates(region: &str) -> Option<Point> {
    REGION_COORDINATES.iter().find(|(name, ..)| *name == region).map(|(_, longitude, latitude)| (*longitude, *latitude))
}

/// A free area near its dot for each label that fits. Unhealthy regions are placed first.
fn labels<'v>(regions: &BTreeMap<&'v str, RegionView<'_>>, dots: &BTreeMap<&'v str, Point>) -> BTreeMap<&'v str, Rect> {
    let around = |(x, y): &Point| Rect {
        x: x - LABEL_CLEARANCE,
        y: y - LABEL_CLEARANCE,
        width: 2 * LABEL_CLEARANCE,
        height: 2 * LABEL_CLEARANCE,
    };
    let mut occupied: Vec<Rect> = dots.values().map(around).collect();
    let mut order: Vec<_> =
        regions.iter().filter_map(|(name, region)| Some((*name, region, *dots.get(name)?))).collect();
    order.sort_by_key(|(_, region, _)| region.indicator());
    let mut labels = BTreeMap::new();
    for (name, region, dot) in order {
        let lines = lines(region);
        let letters = lines.iter().map(|line| line.chars().count()).fold(name.len() + 3, usize::max);
        let size = |count: usize, each: i32| i32::try_from(count).unwrap_or(0) * each + 2;
        if let Some(area) = free_area(&occupied, dot, size(letters, CHAR_WIDTH), size(lines.len() + 1, LINE_HEIGHT)) {
            occupied.push(area);
            labels.insert(name, area);
        }
    }
    labels
}

/// The free area whose top is closest to the point just below the dot: the arrows of moves pass above the dots.
fn free_area(occupied: &[Rect], dot: Point, width: i32, height: i32) -> Option<Rect> {
    let row = |y| (0..=WIDTH - width).step_by(GRID).map(move |x| Rect { x, y, width, height });
    let areas = (0..=HEIGHT - height).step_by(GRID).flat_map(row);
    let free = areas.filter(|area| !occupied.iter().any(|other| area.overlaps(*other)));
    free.min_by_key(|area| (area.x + width / 2 - dot.0).pow(2) + 2 * (area.y - LABEL_CLEARANCE - dot.1).pow(2))
}

fn pin(name: &str, region: &RegionView<'_>, dot: Point, label: Rect) -> Markup {
    let (indicator, end, middle) = (region.indicator(), label.nearest(dot), label.x + label.width / 2);
    html! {
        g class=(indicator.class()) {
            line x1=(dot.0) y1=(dot.1) x2=(end.0) y2=(end.1) {}
            circle cx=(dot.0) cy=(dot.1) r="4" .hollow[region.active.is_empty()] {}
            text.name x=(middle) y=(label.y + LINE_HEIGHT - 2) { (indicator.symbol()) "\u{fe0e} " (name) }
            @for (nth, line) in (2..).zip(lines(region)) { text x=(middle) y=(label.y + nth * LINE_HEIGHT - 2) { (line) } }
        }
    }
}

fn arc(from: Point, to: Point) -> String {
    let lift = (from.0 - to.0).abs() / 3 + LINE_HEIGHT;
    format!("M{} {}Q{} {} {} {}", from.0, from.1, (from.0 + to.0) / 2, from.1.min(to.1) - lift, to.0, to.1)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_region_is_inside_the_drawing_and_no_label_covers_another() {
        let viewport = Viewport::around(
            &REGION_COORDINATES.iter().map(|(_, longitude, latitude)| (*longitude, *latitude)).collect::<Vec<_>>(),
        );
        let dots: BTreeMap<&str, Point> = REGION_COORDINATES
            .iter()
            .map(|(name, longitude, latitude)| (*name, viewport.point((*longitude, *latitude))))
            .collect();
        assert!(dots.values().all(|(x, y)| (0..WIDTH).contains(x) && (0..HEIGHT).contains(y)), "{dots:?}");
        let mut regions: BTreeMap<&str, RegionView<'_>> =
            dots.keys().map(|name| (*name, RegionView::default())).collect();
        regions.insert("us-west-2", RegionView { down: vec!["shop"], ..RegionView::default() });
        let labels = labels(&regions, &dots);
        assert!(labels.contains_key("us-west-2"), "a region that is down has a label on a crowded map");
        for (name, area) in &labels {
            assert!(labels.iter().all(|(other, other_area)| other == name || !area.overlaps(*other_area)), "{name}");
        }
    }
}
