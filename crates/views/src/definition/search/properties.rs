//! The Unicode properties of characters. A ranking looks them up for all text of all matches.

use icu_properties::props::{
    ChangesWhenCasefolded, DefaultIgnorableCodePoint, GeneralCategory, GeneralCategoryGroup, Script,
};
use icu_properties::script::ScriptWithExtensions;
use icu_properties::{CodePointMapData, CodePointSetData};
use std::ops::RangeInclusive;
use std::sync::LazyLock;

/// The scripts that do not separate words, or attach particles to them, as Korean does.
const SCRIPTS: [Script; 17] = [
    Script::Han,
    Script::Hiragana,
    Script::Katakana,
    Script::Hangul,
    Script::Thai,
    Script::Lao,
    Script::Khmer,
    Script::Myanmar,
    Script::Bopomofo,
    Script::Yi,
    Script::TaiLe,
    Script::NewTaiLue,
    Script::TaiTham,
    Script::TaiViet,
    Script::Ahom,
    Script::Balinese,
    Script::Javanese,
];

static UNSPACED: LazyLock<Set> = LazyLock::new(|| {
    let scripts = ScriptWithExtensions::new();
    let all = SCRIPTS.into_iter().flat_map(|it| scripts.get_script_extensions_ranges(it));
    // Thai comes first. Earlier characters that these scripts use are also Latin.
    Set::of(all.filter(|range| *range.start() > 0xe00))
});
pub(super) static INVISIBLE: LazyLock<Set> =
    LazyLock::new(|| Set::of(CodePointSetData::new::<DefaultIgnorableCodePoint>().iter_ranges()));
pub(super) static CHANGES_CASE: LazyLock<Set> =
    LazyLock::new(|| Set::of(CodePointSetData::new::<ChangesWhenCasefolded>().iter_ranges()));

/// A bit for each character, which is several times faster than a search of ranges.
pub(super) struct Set(Vec<u64>);

impl Set {
    fn of(ranges: impl Iterator<Item = RangeInclusive<u32>>) -> Set {
        let mut bits = vec![0; char::MAX as usize / 64 + 1];
        ranges.flatten().for_each(|code| bits[code as usize / 64] |= 1 << (code % 64));
        Set(bits)
    }

    pub(super) fn contains(&self, character: char) -> bool {
        (self.0[character as usize / 64] >> (character as u32 % 64)) & 1 == 1
    }
}

/// Whether a character belongs to a script without spaces, or is shared by such scripts.
pub(super) fn is_unspaced(character: char) -> bool {
    !character.is_ascii() && UNSPACED.contains(character)
}

/// Whether a character is a letter, a mark or a number.
pub(super) fn is_of_word(character: char) -> bool {
    use GeneralCategoryGroup as Group;
    let group = Group::Letter.union(Group::Mark).union(Group::Number);
    group.contains(CodePointMapData::<GeneralCategory>::new().get(character))
}

/// Whether a character belongs to the one before it.
pub(super) fn is_mark(character: char) -> bool {
    GeneralCategoryGroup::Mark.contains(CodePointMapData::<GeneralCategory>::new().get(character))
}

/// Whether a character is typed in place of an apostrophe.
pub(super) fn is_apostrophe(character: char) -> bool {
    matches!(
        character,
        '`' | '´' | 'ʹ' | 'ʻ' | 'ʼ' | 'ʽ' | '׳' | '‘' | '’' | '‛' | '′' | '＇' | '｀'
    )
}
