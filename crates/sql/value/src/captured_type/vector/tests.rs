use proptest::prelude::*;

use super::*;

proptest! {
    #[test]
    fn elements_are_those_of_the_general_parser(texts in prop::collection::vec("-?[0-9]{1,2}(\\.[0-9]{0,17})?(e-[0-9])?", 1..9)) {
        let bits = Vec::from_iter(texts.iter().map(|text| text.parse::<f32>().unwrap().to_bits()));
        let vector = Vector::parse(&format!("[{}]", texts.join(","))).unwrap();
        prop_assert_eq!(Vec::from_iter(vector.0.iter().map(|element| element.to_bits())), bits);

        let mut binary = BytesMut::new();
        prop_assert!(vector.write_binary(&mut binary));
        prop_assert_eq!(Vector::of_binary(&binary).unwrap().0, vector.0);
        prop_assert!(Vector::of_binary(&binary[..binary.len() - 1]).is_none());
    }
}

#[test]
fn a_list_needs_all_its_elements() {
    for text in ["[]", "[1.0,]", "[,1.0]", "[1.0,,2.0]", "[1.0x]", "[NaN]", "1.0"] {
        assert!(Vector::parse(text).is_err(), "{text}");
    }
}
