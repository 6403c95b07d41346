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

// IsNegative is upstream's text for numbers that must not be.
const IsNegative = "must be greater than or equal to 0"

func ValidateNonNegative(n int64, path *field.Path) field.ErrorList {
	if n < 0 {
		return field.ErrorList{field.Invalid(path, n, IsNegative).WithOrigin("minimum")}
	}
	return nil
}

// ValidateOneOf refuses values outside of the supported ones.
func ValidateOneOf[T ~string](value T, supported []T, path *field.Path) field.ErrorList {
	for _, s := range supported {
		if value == s {
			return nil
		}
	}
	return field.ErrorList{field.NotSupported(path, value, supported)}
}

// ValidateStrings reports the messages of a check of one value.
func ValidateStrings(value string, messages []string, path *field.Path) field.ErrorList {
	var errs field.ErrorList
	for _, message := range messages {
		errs = append(errs, field.Invalid(path, value, message))
	}
	return errs
}

// ValidateOptional checks an enum that may be absent.
func ValidateOptional[T ~string](value *T, at *field.Path, supported ...T) field.ErrorList {
	if value == nil {
		return nil
	}
	return ValidateOneOf(*value, supported, at)
}

func RequireChoice[T ~string](value *T, at *field.Path, choices ...T) field.ErrorList {
	if value == nil {
		return field.ErrorList{field.Required(at, "")}
	}
	return ValidateOneOf(*value, choices, at)
}

func ValidateInts(value int64, messages []string, path *field.Path) field.ErrorList {
	var errs field.ErrorList
	for _, message := range messages {
		errs = append(errs, field.Invalid(path, value, message))
	}
	return errs
}

func ValidateBetween(n, least, most int32, at *field.Path) field.ErrorList {
	switch {
	case n < least:
		return field.ErrorList{field.Invalid(at, n, fmt.Sprintf("must be greater than or equal to %d", least))}
	case n > most:
		return field.ErrorList{field.Invalid(at, n, fmt.Sprintf("must be less than or equal to %d", most))}
	}
	return nil
}

func RequireName(name string, path *field.Path) field.ErrorList {
	if name == "" {
		return field.ErrorList{field.Required(path, "")}
	}
	return nil
}

// RequireText wants a value that is not blank and passes the checks.
func RequireText(value string, at *field.Path, checks ...func(string) []string) (errs field.ErrorList) {
	if strings.TrimSpace(value) == "" {
		return field.ErrorList{field.Required(at, "")}
	}
	for _, check := range checks {
		errs = append(errs, ValidateStrings(value, check(value), at)...)
	}
	return errs
}

func ValidateSubdomain(name string, at *field.Path) field.ErrorList {
	return ValidateStrings(name, validation.IsDNS1123Subdomain(name), at)
}

func RequireObjectName(name string, path *field.Path) field.ErrorList {
	if name == "" {
		return field.ErrorList{field.Required(path, "")}
	}
	return ValidateStrings(name, validation.IsDNS1123Subdomain(name), path)
}

// ValidateReferencePart checks a kind or a name of an object that need not be served here.
func ValidateReferencePart(text string, at *field.Path) field.ErrorList {
	if text == "" {
		return field.ErrorList{field.Required(at, "")}
	}
	return ValidateStrings(text, path.IsValidPathSegmentName(text), at)
}

// ValidateIntOrPercent returns the number, or the number of percents.
func ValidateIntOrPercent(value *intstr.IntOrString, path *field.Path) (int, field.ErrorList) {
	switch {
	case value == nil:
		return 0, field.ErrorList{field.Required(path, "")}
	case value.Type == intstr.Int:
		return int(value.IntVal), ValidateNonNegative(int64(value.IntVal), path)
	}
	if errs := ValidateStrings(value.StrVal, validation.IsValidPercent(value.StrVal), path); len(errs) > 0 {
		return 0, errs
	}
	n, err := strconv.Atoi(strings.TrimSuffix(value.StrVal, "%"))
	if err != nil {
		return 0, field.ErrorList{field.Invalid(path, value.StrVal, "must be a percentage")}
	}
	return n, nil
}

// ValidateShare is ValidateIntOrPercent for a part of all pods.
func ValidateShare(value *intstr.IntOrString, path *field.Path) (int, field.ErrorList) {
	n, errs := ValidateIntOrPercent(value, path)
	if len(errs) == 0 && value.Type == intstr.String && n > 100 {
		errs = field.ErrorList{field.Invalid(path, value, "must not be greater than 100%")}
	}
	return n, errs
}

// ValidateRelativePath keeps a path below the directory that it is joined to.
func ValidateRelativePath(p string, path *field.Path) field.ErrorList {
	if strings.HasPrefix(p, "/") {
		return field.ErrorList{field.Invalid(path, p, "must be a relative path")}
	}
	if slices.Contains(strings.Split(p, "/"), "..") {
		return field.ErrorList{field.Invalid(path, p, "must not contain '..'")}
	}
	return nil
}
