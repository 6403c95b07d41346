package decodesize

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"reflect"
	"time"

	"google.golang.org/protobuf/encoding/protowire"
	apiresource "k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/intstr"

	"github.com/shepherd-project/shepherd/api/resource/internal/envelope"
)

// scalarRule checks values of types that decode themselves, such as quantities and
// times. They accept some values that cannot be encoded again. If one such object were
// stored, every list with it would fail for every client.
type scalarRule struct {
	json     func(text []byte) error    // of a scalar, without quotes and escapes
	protobuf func(message []byte) error // of the whole value
}

var scalarRules = map[reflect.Type]*scalarRule{
	reflect.TypeFor[apiresource.Quantity](): {json: checkQuantity, protobuf: func(message []byte) error {
		return envelope.EachField(message, func(_ protowire.Number, text []byte) error { return checkQuantity(text) })
	}},
	reflect.TypeFor[metav1.Time]():      {json: checkTime, protobuf: checkTimestamp},
	reflect.TypeFor[metav1.MicroTime](): {json: checkTime, protobuf: checkTimestamp},
	reflect.TypeFor[metav1.FieldsV1]():  {protobuf: checkManagedFields},
	reflect.TypeFor[intstr.IntOrString](): {protobuf: func(message []byte) error {
		return eachVarint(message, func(number protowire.Number, value uint64) error {
			if number == 1 && value > uint64(intstr.String) {
				return fmt.Errorf("%d is neither the type of a number nor that of a text", value)
			}
			return nil
		})
	}},
}

// maxQuantity and maxExponent limit the text of a quantity ("1.5Gi", "3e6").
const maxQuantity, maxExponent = 128, 99

// checkQuantity rejects a number that would expand to a huge number of digits when it is compared.
func checkQuantity(text []byte) error {
	if len(text) > maxQuantity {
		return fmt.Errorf("%w: a quantity of %d characters, limit is %d", ErrTooLarge, len(text), maxQuantity)
	}
	i := bytes.IndexAny(text, "eE")
	if i < 0 {
		return nil
	}
	exponent := 0
	for _, c := range bytes.TrimLeft(text[i+1:], "+-") {
		if c < '0' || c > '9' {
			return nil // a unit
		}
		if exponent = exponent*10 + int(c-'0'); exponent > maxExponent {
			return fmt.Errorf("%w: the quantity %q, limit of its exponent is %d", ErrTooLarge, text, maxExponent)
		}
	}
	return nil
}

// The first and the last second, in Unix time, that have a year of four digits.
var (
	firstSecond = time.Date(1, 1, 1, 0, 0, 0, 0, time.UTC).Unix()
	lastSecond  = time.Date(9999, 12, 31, 23, 59, 59, 0, time.UTC).Unix()
)

var errTime = errors.New("a time must be between the years 1 and 9999")

// checkTime rejects a time whose year is out of range in UTC, the zone in which it is encoded.
func checkTime(text []byte) error {
	if len(text) >= 4 && string(text[:4]) > "0001" && string(text[:4]) < "9999" {
		return nil
	}
	t, err := time.Parse(time.RFC3339, string(text))
	if err == nil && (t.Unix() < firstSecond || t.Unix() > lastSecond) {
		return errTime
	}
	return nil // a malformed time is left to the decoder
}

func checkTimestamp(message []byte) error {
	return eachVarint(message, func(number protowire.Number, value uint64) error {
		const seconds, nanos = 1, 2
		if n := int64(value); number == seconds && (n < firstSecond || n > lastSecond) || number == nanos && value >= uint64(time.Second) {
			return errTime
		}
		return nil
	})
}

// checkManagedFields rejects a fieldsV1 that is not JSON.
func checkManagedFields(message []byte) error {
	return envelope.EachField(message, func(_ protowire.Number, raw []byte) error {
		if !json.Valid(raw) {
			return errors.New("fieldsV1 must be JSON")
		}
		return nil
	})
}
