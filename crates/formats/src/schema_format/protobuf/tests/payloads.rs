//! Checking and converting payloads.

use super::*;

const ORDER: &str = "import 'google/protobuf/any.proto'; import 'google/protobuf/timestamp.proto';
    import 'google/protobuf/struct.proto'; import 'google/protobuf/wrappers.proto';
    message Order {
      optional int64 order_id = 1; repeated Item items = 2; repeated sint32 sizes = 3 [packed = true];
      repeated float rates = 4; optional group Gift = 5 { optional bytes card = 1; } map<int32, State> states = 6;
      repeated google.protobuf.Any details = 7; optional google.protobuf.Timestamp at = 8;
      optional google.protobuf.Struct free = 9; optional google.protobuf.DoubleValue weight = 10;
      extensions 100;
    }
    message Item { required string sku = 1; }
    enum State { OPEN = 0; DONE = 1; }
    extend Order { optional bool urgent = 100; }";

const ORDER_JSON: &str = concat!(
    r#"{"orderId":"-7","items":[{"sku":"é\n"},{"sku":""}],"sizes":[1,-1],"rates":[0.1,1e30,"-Infinity"],"#,
    r#""gift":{"card":"AP8="},"states":{"-1":"OPEN","2":"DONE","10":5},"details":[{"@type":"t/Item","sku":"a"},"#,
    r#"{"@type":"t/google.protobuf.Int64Value","value":"0"}],"at":"2024-01-02T03:04:05.500Z","#,
    r#""free":{"a":[null,1.5]},"weight":"NaN","[urgent]":true}"#
);

#[test]
fn json_round_trips() {
    let order = &*schema(ORDER);
    assert_eq!(decode(order, &encode(order, ORDER_JSON).unwrap()).unwrap(), ORDER_JSON);
    assert_eq!(
        encode(order, r#"{"order_id": 150, "sizes": [1, -1]}"#).unwrap(),
        b"\x08\x96\x01\x1a\x02\x02\x01"
    );
}

#[test]
fn unknown_fields_and_both_list_encodings_are_valid() {
    let order = &*schema(ORDER);
    assert_eq!(decode(order, b"\x78\x01\x7b\x0a\x01\xff\x7c").unwrap(), "{}");
    assert_eq!(
        decode(order, b"\x18\x02\x1a\x01\x04\x22\x04\0\0\0\0").unwrap(),
        r#"{"sizes":[1,2],"rates":[0.0]}"#
    );
}

#[test]
fn a_bad_payload_names_the_field() {
    let order = &*schema(ORDER);
    for (payload, error) in [
        (&b"\x0a\x00"[..], "field order_id: the wire type 2"),
        (b"\x08\xff\xff\xff\xff\xff\xff\xff\xff\xff\x02", "field order_id: a varint"),
        (
            b"\x12\x02\x0a\x00\x08\x01\x12\x03\x0a\x01\xff",
            "field items[1].sku: the string is not valid UTF-8",
        ),
        (b"\x12\x00", "field items[0].sku: the required field is missing"),
        (b"\x12\xff\xff\xff\xff\x7f", "field items[0]: the value is truncated"),
        (b"\x1a\x01\x80", "field sizes: a varint"),
        (b"\x22\x01\x00", "field rates: the last packed value"),
        (b"\x2b", "field gift: the group has no end"),
        (b"\x2b\x7c", "field gift.#15: the wire type is invalid"),
        (b"\xa2\x06\x00", "field [urgent]: the wire type 2"),
        (b"\x00\x00", "a field number is invalid"),
    ] {
        assert_contains(&validate(order, payload).unwrap_err(), error);
    }
    assert_contains(
        &decode(order, b"\x3a\x05\x0a\x03t/X").unwrap_err(),
        "field details[0]: the type of the Any",
    );
    assert_contains(
        &validate(&*schema("package p;"), b"").unwrap_err(),
        "no message with the index path [0]",
    );
    assert_eq!(order.validate(&[0], &[8; 100], &mut Budget::new(10)), Err(PayloadError::BudgetExhausted));
}

#[test]
fn bad_json_names_the_field_but_not_the_value() {
    let order = &*schema(ORDER);
    for (json, error) in [
        ("{\"items\": [{\"sku\": \"a\"},\n{\"sku\": 4711}]}", "field items[1].sku: expected a string"),
        (r#"{"sizes": [1, 47110000000, 2]}"#, "field sizes[1]: "),
        (r#"{"rates": [4711e100]}"#, "field rates[0]: "),
        (r#"{"states": {"1": "X4711"}}"#, "field states.1: unrecognized enum value"),
        (r#"{"orderId": 4711.5}"#, "field orderId: "),
        (r#"{"at": "4711"}"#, "field at: "),
        (r#"{"gift": {"colour": 4711}}"#, "field gift.colour: unrecognized field name"),
        (r#"{"items": [{}]}"#, "field items[0].sku: the required field is missing"),
        ("{} 4711", "invalid JSON"),
    ] {
        let actual = encode(order, json).unwrap_err();
        assert!(actual.starts_with(error) && !actual.contains("4711"), "{actual}");
    }
}

#[test]
fn prost_decodes_every_corrupted_payload_that_is_valid() {
    let order = schema(ORDER);
    let message = &(&*order as &dyn Any)
        .downcast_ref::<ProtobufSchema>()
        .unwrap()
        .linked
        .tables
        .named("Order")
        .unwrap()
        .descriptor;
    let original = encode(&*order, ORDER_JSON).unwrap();
    for bit in 0..original.len() * 8 {
        let mut payload = original.clone();
        payload[bit / 8] ^= 1 << (bit % 8);
        if validate(&*order, &payload).is_ok() {
            prost_reflect::DynamicMessage::decode(message.clone(), &payload[..]).unwrap();
        }
    }
}

#[test]
fn a_map_entry_needs_its_value_only_if_that_has_required_fields() {
    let schema =
        schema("message M { map<int32, N> a = 1; map<int32, M> b = 2; } message N { required int32 x = 1; }");
    assert_eq!(
        validate(&*schema, &delimited(1, &[])).unwrap_err(),
        "field a[0].value: the required field is missing"
    );
    assert_eq!(validate(&*schema, &delimited(2, &[])), Ok(()));
    encode(&*schema, r#"{"a":{"0":{"x":0}}}"#).unwrap();
}
