package validate

import (
	"net/netip"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/util/intstr"
	"k8s.io/apimachinery/pkg/util/validation"
	"k8s.io/apimachinery/pkg/util/validation/field"
)

func ValidatePortNumber(port int64, path *field.Path) field.ErrorList {
	var errs field.ErrorList
	for _, message := range validation.IsValidPortNum(int(port)) {
		errs = append(errs, field.Invalid(path, port, message))
	}
	return errs
}

func ValidatePortNumOrName(port intstr.IntOrString, path *field.Path) field.ErrorList {
	if port.Type == intstr.Int {
		return ValidatePortNumber(int64(port.IntVal), path)
	}
	return ValidateStrings(port.StrVal, validation.IsValidPortName(port.StrVal), path)
}

var protocols = []corev1.Protocol{corev1.ProtocolSCTP, corev1.ProtocolTCP, corev1.ProtocolUDP}

func ValidateProtocol(p corev1.Protocol, path *field.Path) field.ErrorList {
	if p == "" {
		return field.ErrorList{field.Required(path, "")}
	}
	return ValidateOneOf(p, protocols, path)
}

// ValidateEndpointIP refuses what is no address, and those that lead to the node
// itself or to its neighbours: whoever may write endpoints must not get there.
func ValidateEndpointIP(text string, path *field.Path) field.ErrorList {
	if errs := validation.IsValidIPForLegacyField(path, text, false, nil); len(errs) > 0 {
		return errs
	}
	ip, err := netip.ParseAddr(text)
	if err != nil { // leading zeros, which others read as octal
		return field.ErrorList{field.Invalid(path, text, "must be a valid IP address without leading zeros")}
	}
	what := ""
	switch {
	case ip.IsUnspecified():
		what = "unspecified"
	case ip.IsLoopback():
		what = "in the loopback range (127.0.0.0/8, ::1/128)"
	case ip.IsLinkLocalUnicast():
		what = "in the link-local range (169.254.0.0/16, fe80::/10)"
	case ip.IsLinkLocalMulticast():
		what = "in the link-local multicast range (224.0.0.0/24, ff02::/10)"
	default:
		return nil
	}
	return field.ErrorList{field.Invalid(path, text, "may not be "+what)}
}
