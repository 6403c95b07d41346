// Package validate has the field checks that the kinds share, and validation ratcheting. A check
// takes a value and its path, and returns the errors with the messages of Kubernetes.
package validate

import (
	"fmt"
	"slices"
	"strconv"
	"strings"

	"k8s.io/apimachinery/pkg/api/validation/path"
	"k8s.io/apimachinery/pkg/util/intstr"
	"k8s.io/apimachinery/pkg/util/validation"
	"k8s.io/apimachinery/pkg/util/validation/field"
)

// NegativeMessage is the message of Kubernetes for a negative number.
const NegativeMessage = "must be greater than or equal to 0"

// NonNegative rejects a negative number.
func NonNegative(n int64, path *field.Path) field.ErrorList {
	if n < 0 {
		return field.ErrorList{field.Invalid(path, n, NegativeMessage).WithOrigin("minimum")}
	}
	return nil
}

// OneOf requires one of the supported values.
func OneOf[T ~string](value T, supported []T, path *field.Path) field.ErrorList {
	for _, s := range supported {
		if value == s {
			return nil
		}
	}
	return field.ErrorList{field.NotSupported(path, value, supported)}
}

// Invalid turns the messages of a check of value into errors.
func Invalid(value string, messages []string, path *field.Path) field.ErrorList {
	var errs field.ErrorList
	for _, message := range messages {
		errs = append(errs, field.Invalid(path, value, message))
	}
	return errs
}

// OptionalOneOf checks an enum that may be absent.
func OptionalOneOf[T ~string](value *T, at *field.Path, supported ...T) field.ErrorList {
	if value == nil {
		return nil
	}
	return OneOf(*value, supported, at)
}

// RequiredOneOf checks an enum that must be present.
func RequiredOneOf[T ~string](value *T, at *field.Path, choices ...T) field.ErrorList {
	if value == nil {
		return field.ErrorList{field.Required(at, "")}
	}
	return OneOf(*value, choices, at)
}

// InvalidInt is Invalid for a number.
func InvalidInt(value int64, messages []string, path *field.Path) field.ErrorList {
	var errs field.ErrorList
	for _, message := range messages {
		errs = append(errs, field.Invalid(path, value, message))
	}
	return errs
}

// Between requires a number from lo to hi, both included.
func Between(n, lo, hi int32, at *field.Path) field.ErrorList {
	switch {
	case n < lo:
		return field.ErrorList{field.Invalid(at, n, fmt.Sprintf("must be greater than or equal to %d", lo))}
	case n > hi:
		return field.ErrorList{field.Invalid(at, n, fmt.Sprintf("must be less than or equal to %d", hi))}
	}
	return nil
}

// Required rejects an empty string.
func Required(name string, path *field.Path) field.ErrorList {
	if name == "" {
		return field.ErrorList{field.Required(path, "")}
	}
	return nil
}

// RequiredText requires a value that is not blank and passes the checks.
func RequiredText(value string, at *field.Path, checks ...func(string) []string) (errs field.ErrorList) {
	if strings.TrimSpace(value) == "" {
		return field.ErrorList{field.Required(at, "")}
	}
	for _, check := range checks {
		errs = append(errs, Invalid(value, check(value), at)...)
	}
	return errs
}

// Subdomain requires an RFC 1123 subdomain.
func Subdomain(name string, at *field.Path) field.ErrorList {
	return Invalid(name, validation.IsDNS1123Subdomain(name), at)
}

// RequiredSubdomain is Subdomain with a Required error for an empty name.
func RequiredSubdomain(name string, path *field.Path) field.ErrorList {
	if name == "" {
		return field.ErrorList{field.Required(path, "")}
	}
	return Invalid(name, validation.IsDNS1123Subdomain(name), path)
}

// PathSegment requires a non-empty URL path segment, such as the kind or name in a reference to any object.
func PathSegment(text string, at *field.Path) field.ErrorList {
	if text == "" {
		return field.ErrorList{field.Required(at, "")}
	}
	return Invalid(text, path.IsValidPathSegmentName(text), at)
}

// IntOrPercent requires a non-negative number or percentage, and returns its number.
func IntOrPercent(value *intstr.IntOrString, path *field.Path) (int, field.ErrorList) {
	switch {
	case value == nil:
		return 0, field.ErrorList{field.Required(path, "")}
	case value.Type == intstr.Int:
		return int(value.IntVal), NonNegative(int64(value.IntVal), path)
	}
	if errs := Invalid(value.StrVal, validation.IsValidPercent(value.StrVal), path); len(errs) > 0 {
		return 0, errs
	}
	n, err := strconv.Atoi(strings.TrimSuffix(value.StrVal, "%"))
	if err != nil {
		return 0, field.ErrorList{field.Invalid(path, value.StrVal, "must be a percentage")}
	}
	return n, nil
}

// IntOrPercentUpTo100 is IntOrPercent with a limit of 100%.
func IntOrPercentUpTo100(value *intstr.IntOrString, path *field.Path) (int, field.ErrorList) {
	n, errs := IntOrPercent(value, path)
	if len(errs) == 0 && value.Type == intstr.String && n > 100 {
		errs = field.ErrorList{field.Invalid(path, value, "must not be greater than 100%")}
	}
	return n, errs
}

// RelativePath requires a path that stays below the directory that it is joined to.
func RelativePath(p string, path *field.Path) field.ErrorList {
	if strings.HasPrefix(p, "/") {
		return field.ErrorList{field.Invalid(path, p, "must be a relative path")}
	}
	if slices.Contains(strings.Split(p, "/"), "..") {
		return field.ErrorList{field.Invalid(path, p, "must not contain '..'")}
	}
	return nil
}
