use super::*;
use proptest::prelude::*;

const EXACT: Matching = Matching { tokenizer: Tokenizer::Unicode, is_loose: false };
const LOOSE: Matching = Matching { is_loose: true, ..EXACT };

/// Matches as a sink does.
fn finds(query: &str, text: &str, matching: Matching) -> bool {
    let (kept, wanted) = (kept(std::iter::once(text), matching), wanted(query, matching));
    assert!(split(&kept).all(|token| {
        (3..=84).contains(&token.len()) && token.bytes().all(|it| it.is_ascii_alphanumeric())
    }));
    let is_kept = |wanted: &str| match wanted.strip_suffix('*') {
        Some(start) => split(&kept).any(|token| token.starts_with(start)),
        None => split(&kept).any(|token| token == wanted),
    };
    !wanted.is_empty()
        && split(&wanted).all(is_kept)
        && phrases(&wanted).all(|phrase| kept.iter().any(|it| it.contains(phrase)))
}

/// Each case is a text, the queries that find it, and some that do not, separated by `|`.
fn check(matching: Matching, cases: &[(&str, &str, &str)]) {
    for (text, found, not_found) in cases {
        for query in found.split('|').chain([*text]) {
            assert!(finds(query, text, matching), "{query:?} misses {text:?}");
            assert!(score(text, &wanted(query, matching), matching) > 0.0, "{query:?} {text:?}");
        }
        for query in not_found.split('|') {
            assert!(!finds(query, text, matching), "{query:?} finds {text:?}");
        }
    }
}

#[test]
fn words_are_segmented_and_then_folded() {
    let cases = [
        ("Hello, wide World!", "hello|WORLD wide|ｗｉｄｅ", "worlds|world hi| !?"),
        ("3.14 ﬁsh ǆungla", "3.14|fish|DŽUNGLA", "14"),
        ("Acme™ 5㎏ 10² ½", "acme|kg|10|½", "acmetm|102"),
        ("Bonjour\u{202f}!", "bonjour", "!"),
        ("Straße", "STRASSE|strasse|STRAẞE", "strase"),
        ("ΟΔΥΣΣΕΑΣ", "οδυσσεας|οδυσσεασ", "οδυσεας"),
        ("İzmir DİYARBAKIR Isparta", "izmir|İZMİR|diyarbakır|ısparta|ISPARTA", "ızmır"),
        ("Diyarbakır ışık", "DİYARBAKIR|Işık", "isk"),
        ("cafe\u{301}", "CAFÉ", "caff"),
        ("हिन्दी किताब", "हिन्दी|किताब", "हिनदी|कताब|ताब"),
        ("ᏣᎳᎩ", "ꮳꮃꭹ", "Ꮃ"),
    ];
    check(EXACT, &cases);
    check(LOOSE, &cases.map(|(text, found, _)| (text, found, "zebra")));
}

#[test]
fn invisible_characters_and_the_kind_of_apostrophe_do_not_matter() {
    let cases = [
        ("Wasser\u{ad}kocher", "wasserkocher|Was\u{2060}serkocher", "kocher"),
        ("\u{202a}Berit\u{202c} Moe\u{fe0f}", "berit moe|Berit\u{200e}", "\u{200e}"),
        ("Donau\u{200b}dampfer", "donaudampfer|donau|dampfer", "ampfer"),
        ("می\u{200c}خواهم क्\u{200d}ष", "میخواهم|क्ष", "خواهم"),
        ("葛\u{e0100}城 ភាសា\u{200b}ខ្មែរ", "葛城|ភាសាខ្មែរ|ខ្មែរ", "城葛"),
        ("Baker’s ‘yeast’", "baker's|Bakerʼs|baker´s|baker`s|baker|yeast", "bakers"),
        ("L'hôtel d’O'Brien", "hôtel|l’hôtel|o'brien|brien", "d'hôtel"),
        ("'שלום' צה״ל ג׳ירפה", "שלום|צה\"ל|ג'ירפה", "צהל"),
    ];
    check(EXACT, &cases);
    check(LOOSE, &cases);
}

#[test]
fn scripts_without_spaces_match_substrings() {
    let cases = [
        ("ข้าวผัด", "ข้าว|ผัด", "ข่าว|ขาว"),
        ("ป้า ปลา สำนัก", "ป้า|สำ|ส\u{e4d}า", "ป่า|ปา|านัก"),
        ("ເຂົ້າໜຽວ", "ເຂົ້າ|ຫນຽວ", "ເຂົາ"),
        ("မြန်မာစာ။", "မြန်မာ|စာ", "မြနမာ"),
        ("東京と京都", "東京|と京都|都", "東京都"),
        ("東京、京都", "東京 京都", "東京都|京京"),
        ("ｶﾞﾗｽのﾀﾜｰ", "ガラス|タワー|カ\u{3099}ラ", "カラス|ワタ"),
        ("한국어를 씁니다", "한국어|국어|\u{1112}\u{1161}\u{11ab}", "국한|하"),
        ("第1章と3章 ㈱⼭田", "第1章|3章|1|株|山田", "第3章|1章と1"),
        ("mixed测试text", "测试|text|mixed|mixed测|试TEXT", "ixed|ix|d测|text测"),
    ];
    check(EXACT, &cases);
    check(LOOSE, &cases);
}

#[test]
fn only_a_loose_search_matches_prefixes_and_ignores_optional_marks() {
    let long = "x".repeat(50);
    let cases = [
        ("Beyoncé, live in Łódź", "beyonce|beyo lod|bèy|l", "once|odz|beyonces"),
        ("L’Œuvre, Smørrebrød", "oeuvre|smorre", "uvre"),
        ("Οδυσσέας Ёлка", "ΟΔΥΣ|οδυσσεας|елка", "δυσ"),
        ("kırmızı", "KIRMIZI|kirmizi", "rmizi"),
        ("كِتَاب أحمد جمـــيل", "كتاب|احمد|جميل", "تاب|ـ"),
        ("שָׁלוֹם", "שלום", "לום"),
        ("हिन्दी", "हि", "हन"),
        (&long, "xx", "y"),
    ];
    check(LOOSE, &cases);
    check(EXACT, &cases.map(|(text, found, _)| (text, text, found)));
}

#[test]
fn a_score_grows_with_the_terms_and_their_share() {
    let texts = ["chair", "a lamp for you", "lamp", "lamp on a desk", "Desk lamp"];
    let scores = texts.map(|text| score(text, &wanted("desk lamp", EXACT), EXACT));
    assert_eq!(scores, [0.0, 1.25, 2.0, 2.5, 3.0]);
    let texts = ["東京と京都", "東京都庁", "東京都の東京都庁"];
    assert_eq!(texts.map(|text| score(text, &wanted("東京都", EXACT), EXACT)), [0.0, 1.25, 1.25]);
}

#[test]
fn a_whole_word_ranks_above_any_prefix() {
    let texts = ["Cardboard box", "Cardboard cart", "A seat for cars or for a car"];
    assert_eq!(texts.map(|text| score(text, &wanted("car", LOOSE), LOOSE)), [0.75, 1.0, 1.125]);
}

#[test]
fn legacy_tokens_never_change() {
    for (is_loose, stored, terms) in [
        (false, "w61e28099c39f w62746d we0b882 we4baac we69db1 we69db1e4baac", 4),
        (true, "w61277373 w62746d w7373 we0b882 we4baac we69db1 we69db1e4baac", 4),
    ] {
        let (text, matching) =
            ("A’ß b™ ข้ 東京", Matching { tokenizer: Tokenizer::Legacy, is_loose });
        assert_eq!(Vec::from_iter(kept(std::iter::once(text), matching)).join(" "), stored);
        assert_eq!(wanted(text, matching).len(), terms);
        assert!(finds(text, text, matching));
    }
}

proptest! {
    #[test]
    fn a_match_without_spaces_is_a_substring(text in "[東京ก่ 、]{0,24}", query in "[東京ก่]{1,6}") {
        prop_assert_eq!(finds(&query, &text, EXACT), text.contains(&query));
    }

    #[test]
    fn any_text_with_words_finds_itself(text in "(\\PC|[ 'Iİa1東\u{200b}\u{301}]){0,12}") {
        for matching in [EXACT, LOOSE] {
            prop_assert!(wanted(&text, matching).is_empty() || finds(&text, &text, matching));
        }
    }
}
