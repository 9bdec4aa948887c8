//! The *compact forms* of values, in which a query compares, groups, joins and adds them faster than in their own types.
//!
//! A scan can return a column in such a form. The planner uses it where the result is the same, and converts it back
//! where it is not (`compact_forms.rs` of `sql/query`). No form is stored, or sent to a client.

use std::fmt;
use std::sync::Arc;

use datafusion::arrow::array::{Array, ArrayRef, AsArray, Decimal128Array, StringBuilder};
use datafusion::arrow::buffer::NullBuffer;
use datafusion::arrow::compute::cast;
use datafusion::arrow::datatypes::{DataType, Decimal128Type, Field, FieldRef};
use datafusion::common::{Result, ScalarValue, internal_err};
use datafusion::logical_expr::{
    ColumnarValue, Expr, ReturnFieldArgs, ScalarFunctionArgs, ScalarUDF, ScalarUDFImpl, Signature, Volatility,
};
use daybook_value::{NUMERIC, PACKED_NUMERIC, PG_TYPE_KEY, is_vector, pack_numerics, unpack_numerics};
use uuid::Uuid;
use uuid::fmt::Hyphenated;

use crate::input::is_stored_uuid;
use crate::vectors::points_of;

/// Arrow's type for integers of 128 bits. Its precision is not checked.
const UUID_BITS: DataType = DataType::Decimal128(38, 0);

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Form {
    /// A text as 16 bytes, which have its beginning and refer to the rest.
    View,
    /// A uuid as an integer with the same order.
    Uuid,
    /// A `numeric` without a precision as its digits and its scale. Equal numbers can differ in this form.
    Number,
    /// A vector as the bytes of its floats.
    Point,
}

/// The function that converts values to a form, or back.
#[derive(Debug, PartialEq, Eq, Hash)]
struct Conversion {
    name: &'static str,
    form: Form,
    result: FieldRef,
    signature: Signature,
}

impl Form {
    /// The form that values of this column can have.
    pub fn of_field(field: &Field) -> Option<Self> {
        match field.data_type() {
            DataType::Utf8 if field.metadata().get(PG_TYPE_KEY).is_some_and(|name| name == "uuid") => Some(Self::Uuid),
            DataType::Utf8 if is_vector(field) => Some(Self::Point),
            DataType::Utf8 => Some(Self::View),
            other => (*other == NUMERIC).then_some(Self::Number),
        }
    }

    /// Whether it has the equality and the order of the values.
    pub fn is_key(self) -> bool {
        matches!(self, Self::View | Self::Uuid)
    }

    pub fn data_type(self) -> DataType {
        match self {
            Self::View => DataType::Utf8View,
            Self::Uuid => UUID_BITS,
            Self::Number => PACKED_NUMERIC,
            Self::Point => DataType::BinaryView,
        }
    }

    /// The type of the values before they get this form.
    pub fn plain_type(self) -> DataType {
        if self == Self::Number { NUMERIC } else { DataType::Utf8 }
    }

    /// A text that is not a uuid becomes NULL, so it equals no uuid.
    pub fn pack(self, plain: &ArrayRef) -> Result<ArrayRef> {
        Ok(match self {
            Self::View => cast(plain, &DataType::Utf8View)?,
            Self::Number => pack_numerics(plain.as_binary()),
            Self::Point => Arc::new(points_of(plain.as_string())),
            Self::Uuid => {
                let bits = |text: &str| Uuid::try_parse(text).ok().filter(|_| is_stored_uuid(text));
                let numbers =
                    plain.as_string::<i32>().iter().map(|text| Some(bits(text?)?.as_u128() as i128 ^ i128::MIN));
                let (_, values, nulls) = Decimal128Array::from_iter(numbers).into_parts();
                let nulls = nulls.filter(|nulls: &NullBuffer| nulls.null_count() > 0);
                Arc::new(Decimal128Array::new(values, nulls).with_data_type(UUID_BITS))
            }
        })
    }

    pub fn unpack(self, packed: &ArrayRef) -> Result<ArrayRef> {
        Ok(match self {
            Self::View => cast(packed, &DataType::Utf8)?,
            Self::Number => unpack_numerics(packed.as_binary_view()),
            Self::Point => return internal_err!("a point is used only for distances"),
            Self::Uuid => {
                let mut texts = StringBuilder::with_capacity(packed.len(), packed.len() * Hyphenated::LENGTH);
                let mut buffer = Uuid::encode_buffer();
                for number in packed.as_primitive::<Decimal128Type>() {
                    let uuid = number.map(|number| Uuid::from_u128((number ^ i128::MIN) as u128));
                    texts.append_option(uuid.map(|uuid| &*uuid.hyphenated().encode_lower(&mut buffer)));
                }
                Arc::new(texts.finish())
            }
        })
    }

    /// The constant in this form. `None` if it has another type, or is a text that the form cannot represent.
    pub fn constant(self, value: &ScalarValue) -> Option<ScalarValue> {
        let plain = value.to_array().ok().filter(|plain| *plain.data_type() == self.plain_type())?;
        ScalarValue::try_from_array(&self.pack(&plain).ok()?, 0)
            .ok()
            .filter(|packed| packed.is_null() == value.is_null())
    }

    /// A call of [`Self::pack`].
    pub fn packed(self, plain: Expr) -> Expr {
        self.conversion("pack", Field::new("value", self.data_type(), true)).call(vec![plain])
    }

    /// A call of [`Self::unpack`], whose result has the annotations of `plain`.
    pub fn unpacked(self, packed: Expr, plain: &Field) -> Expr {
        self.conversion("unpack", plain.clone().with_nullable(true)).call(vec![packed])
    }

    fn conversion(self, name: &'static str, result: Field) -> ScalarUDF {
        Conversion { name, form: self, result: Arc::new(result), signature: Signature::any(1, Volatility::Immutable) }
            .into()
    }
}

impl fmt::Display for Form {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::View => "view",
            Self::Uuid => "uuid",
            Self::Number => "number",
            Self::Point => "point",
        })
    }
}

impl ScalarUDFImpl for Conversion {
    fn name(&self) -> &str {
        self.name
    }

    fn signature(&self) -> &Signature {
        &self.signature
    }

    fn return_type(&self, _: &[DataType]) -> Result<DataType> {
        internal_err!("the result of {} is a field", self.name)
    }

    fn return_field_from_args(&self, _: ReturnFieldArgs<'_>) -> Result<FieldRef> {
        Ok(Arc::clone(&self.result))
    }

    fn invoke_with_args(&self, args: ScalarFunctionArgs) -> Result<ColumnarValue> {
        let values = args.args[0].to_array(args.number_rows)?;
        let is_packing = *self.result.data_type() == self.form.data_type();
        let converted = if is_packing { self.form.pack(&values) } else { self.form.unpack(&values) };
        converted.map(ColumnarValue::Array)
    }
}
