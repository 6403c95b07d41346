package validate

import (
	"net/netip"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/util/intstr"
	"k8s.io/apimachinery/pkg/util/validation"
	"k8s.io/apimachinery/pkg/util/validation/field"
)

// PortNumber requires a port from 1 to 65535.
func PortNumber(port int64, path *field.Path) field.ErrorList {
	var errs field.ErrorList
	for _, message := range validation.IsValidPortNum(int(port)) {
		errs = append(errs, field.Invalid(path, port, message))
	}
	return errs
}

// PortNumberOrName requires a port number or an IANA service name.
func PortNumberOrName(port intstr.IntOrString, path *field.Path) field.ErrorList {
	if port.Type == intstr.Int {
		return PortNumber(int64(port.IntVal), path)
	}
	return Invalid(port.StrVal, validation.IsValidPortName(port.StrVal), path)
}

var protocols = []corev1.Protocol{corev1.ProtocolSCTP, corev1.ProtocolTCP, corev1.ProtocolUDP}

// Protocol requires TCP, UDP or SCTP.
func Protocol(p corev1.Protocol, path *field.Path) field.ErrorList {
	if p == "" {
		return field.ErrorList{field.Required(path, "")}
	}
	return OneOf(p, protocols, path)
}

// EndpointIP requires an IP that is not unspecified, loopback or link-local. Permission to write
// endpoints must not give access to the node itself or to its link.
func EndpointIP(text string, path *field.Path) field.ErrorList {
	if errs := validation.IsValidIPForLegacyField(path, text, false, nil); len(errs) > 0 {
		return errs
	}
	ip, err := netip.ParseAddr(text)
	if err != nil { // leading zeros, which some parsers read as octal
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
