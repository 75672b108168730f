//! Prose as a list of lowercase words, to search it for phrases and region names.

const DIRECTIONS: [&str; 9] =
    ["central", "east", "north", "northeast", "northwest", "south", "southeast", "southwest", "west"];

/// Phrases of lowercase words, separated by `|`: `"failback|fail back"`.
pub type Phrases = &'static str;

#[derive(Clone, Debug, Default)]
pub struct Words(Vec<String>);

impl Words {
    /// A hyphen separates words, except in the name of a region.
    pub fn from_text(text: &str) -> Self {
        let text = text.to_lowercase().replace("n't", " not").replace("n\u{2019}t", " not");
        let tokens = text.split(|character: char| !character.is_alphanumeric() && character != '-');
        let words = tokens.flat_map(|token| if is_region(token) { vec![token] } else { token.split('-').collect() });
        Self(words.filter(|word| !word.is_empty()).map(str::to_owned).collect())
    }

    /// Without the number of a heading or a list item.
    pub fn unnumbered(text: &str) -> Self {
        let words = Self::from_text(text).0.into_iter();
        Self(words.skip_while(|word| word.bytes().all(|digit| digit.is_ascii_digit())).collect())
    }

    pub fn all(&self) -> &[String] {
        &self.0
    }

    pub fn has(&self, phrases: Phrases) -> bool {
        (0..self.0.len()).any(|at| self.has_at(at, phrases))
    }

    pub fn starts_with(&self, phrases: Phrases) -> bool {
        self.has_at(0, phrases)
    }

    pub fn has_at(&self, at: usize, phrases: Phrases) -> bool {
        phrases.split('|').any(|phrase| {
            let mut words = self.0.iter().skip(at);
            phrase.split(' ').all(|expected| words.next().is_some_and(|word| word == expected))
        })
    }
}

pub fn is_one_of(word: &str, phrases: Phrases) -> bool {
    phrases.split('|').any(|phrase| phrase == word)
}

pub fn is_region(word: &str) -> bool {
    let parts: Vec<&str> = word.split('-').collect();
    let [area, middle @ .., direction, number] = parts.as_slice() else { return false };
    area.len() == 2
        && area.bytes().all(|character| character.is_ascii_lowercase())
        && matches!(middle, [] | ["gov" | "iso" | "isob"])
        && DIRECTIONS.contains(direction)
        && matches!(number.as_bytes(), [b'1'..=b'9'])
}

/// The first region in an ARN, a host name or another name: `shop-eu-west-1.example.net`.
pub fn region_within(name: &str) -> Option<String> {
    name.split(|character: char| !character.is_ascii_alphanumeric() && character != '-').find_map(|label| {
        let parts: Vec<&str> = label.split('-').collect();
        parts.windows(3).chain(parts.windows(4)).map(|parts| parts.join("-")).find(|name| is_region(name))
    })
}
