use super::*;

#[test]
fn elements_are_those_of_the_general_parser() {
    for seed in 1..20_000_u64 {
        let digits = format!("{:020}", seed.wrapping_mul(0x9e37_79b9_7f4a_7c15));
        let decimal = format!("{}.{}", seed % 12, &digits[2..2 + seed as usize % 18]);
        let texts = [format!("-{decimal}"), format!("{decimal}e-3"), decimal];

        let bits = texts.each_ref().map(|text| text.parse::<f32>().unwrap().to_bits());
        let vector = Vector::parse(&format!("[{}]", texts.join(","))).unwrap();
        assert_eq!(Vec::from_iter(vector.0.iter().map(|element| element.to_bits())), bits, "{texts:?}");

        let mut binary = BytesMut::new();
        assert!(vector.write_binary(&mut binary));
        assert_eq!(Vector::of_binary(&binary).unwrap().0, vector.0);
        assert!(Vector::of_binary(&binary[..binary.len() - 1]).is_none());
    }
}

#[test]
fn a_list_needs_all_its_elements() {
    for text in ["[]", "[1.0,]", "[,1.0]", "[1.0,,2.0]", "[1.0x]", "[NaN]", "1.0"] {
        assert!(Vector::parse(text).is_err(), "{text}");
    }
}
