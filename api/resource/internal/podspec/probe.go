package podspec

import (
	"fmt"
	"strings"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/util/validation"
	"k8s.io/apimachinery/pkg/util/validation/field"

	"github.com/shepherd-project/shepherd/api/resource/internal/validate"
)

// validateProbes checks a container's probes and lifecycle hooks.
func validateProbes(c *corev1.Container, path *field.Path) field.ErrorList {
	errs := validateProbe(c.LivenessProbe, path.Child("livenessProbe"))
	errs = append(errs, validateProbe(c.ReadinessProbe, path.Child("readinessProbe"))...)
	errs = append(errs, validateProbe(c.StartupProbe, path.Child("startupProbe"))...)
	for name, probe := range map[string]*corev1.Probe{"livenessProbe": c.LivenessProbe, "startupProbe": c.StartupProbe} {
		if probe != nil && probe.SuccessThreshold != 1 {
			errs = append(errs, field.Invalid(path.Child(name, "successThreshold"), probe.SuccessThreshold, "must be 1"))
		}
	}
	if c.ReadinessProbe != nil && c.ReadinessProbe.TerminationGracePeriodSeconds != nil {
		errs = append(errs, field.Invalid(path.Child("readinessProbe", "terminationGracePeriodSeconds"),
			*c.ReadinessProbe.TerminationGracePeriodSeconds, "must not be set for readinessProbes"))
	}
	if c.Lifecycle != nil {
		errs = append(errs, validateHook(c.Lifecycle.PostStart, path.Child("lifecycle", "postStart"))...)
		errs = append(errs, validateHook(c.Lifecycle.PreStop, path.Child("lifecycle", "preStop"))...)
		if s := c.Lifecycle.StopSignal; s != nil {
			errs = append(errs, validate.OneOf(*s, signals, path.Child("lifecycle", "stopSignal"))...)
		}
	}
	return errs
}

func validateProbe(p *corev1.Probe, path *field.Path) field.ErrorList {
	if p == nil {
		return nil
	}
	errs := validateHandler(handler{exec: p.Exec, http: p.HTTPGet, tcp: p.TCPSocket, grpc: p.GRPC}, path)
	for name, value := range map[string]int32{
		"initialDelaySeconds": p.InitialDelaySeconds, "timeoutSeconds": p.TimeoutSeconds, "periodSeconds": p.PeriodSeconds,
		"successThreshold": p.SuccessThreshold, "failureThreshold": p.FailureThreshold,
	} {
		errs = append(errs, validate.NonNegative(int64(value), path.Child(name))...)
	}
	if grace := p.TerminationGracePeriodSeconds; grace != nil && *grace <= 0 {
		errs = append(errs, field.Invalid(path.Child("terminationGracePeriodSeconds"), *grace, "must be greater than 0"))
	}
	return errs
}

func validateHook(h *corev1.LifecycleHandler, path *field.Path) field.ErrorList {
	if h == nil {
		return nil
	}
	return validateHandler(handler{exec: h.Exec, http: h.HTTPGet, tcp: h.TCPSocket, sleep: h.Sleep}, path)
}

// handler is what probes and hooks have in common.
type handler struct {
	exec  *corev1.ExecAction
	http  *corev1.HTTPGetAction
	tcp   *corev1.TCPSocketAction
	grpc  *corev1.GRPCAction
	sleep *corev1.SleepAction
}

func validateHandler(h handler, path *field.Path) field.ErrorList {
	var errs field.ErrorList
	found := 0
	one := func(name string) *field.Path {
		if found++; found > 1 {
			errs = append(errs, field.Forbidden(path.Child(name), "may not specify more than 1 handler type"))
		}
		return path.Child(name)
	}
	if h.exec != nil {
		at := one("exec")
		if len(h.exec.Command) == 0 {
			errs = append(errs, field.Required(at.Child("command"), ""))
		}
	}
	if h.http != nil {
		at := one("httpGet")
		if h.http.Path == "" {
			errs = append(errs, field.Required(at.Child("path"), ""))
		}
		errs = append(errs, validate.PortNumberOrName(h.http.Port, at.Child("port"))...)
		errs = append(errs, validate.OneOf(h.http.Scheme, []corev1.URIScheme{corev1.URISchemeHTTP, corev1.URISchemeHTTPS}, at.Child("scheme"))...)
		if p := h.http.Protocol; p != nil {
			errs = append(errs, validate.OneOf(*p, []corev1.HTTPProtocol{corev1.HTTPProtocolHTTP1, corev1.HTTPProtocolHTTP2}, at.Child("protocol"))...)
		}
		for i, header := range h.http.HTTPHeaders {
			errs = append(errs, validate.Invalid(header.Name, validation.IsHTTPHeaderName(header.Name), at.Child("httpHeaders").Index(i).Child("name"))...)
		}
	}
	if h.tcp != nil {
		errs = append(errs, validate.PortNumberOrName(h.tcp.Port, one("tcpSocket").Child("port"))...)
	}
	if h.grpc != nil {
		at := one("grpc")
		errs = append(errs, validate.PortNumber(int64(h.grpc.Port), at.Child("port"))...)
		if m := h.grpc.Mode; m != nil {
			errs = append(errs, validate.OneOf(*m, []corev1.GRPCProbeMode{corev1.GRPCProbeModePlaintext, corev1.GRPCProbeModeTLS}, at.Child("mode"))...)
		}
	}
	if h.sleep != nil {
		errs = append(errs, validate.NonNegative(h.sleep.Seconds, one("sleep").Child("seconds"))...)
	}
	if found == 0 {
		errs = append(errs, field.Required(path, "must specify a handler type"))
	}
	return errs
}

// signals are the valid values of lifecycle.stopSignal.
var signals = signalNames()

func signalNames() []corev1.Signal {
	var names []corev1.Signal
	for name := range strings.FieldsSeq("ABRT ALRM BUS CHLD CLD CONT FPE HUP ILL INT IO IOT KILL PIPE POLL PROF PWR QUIT SEGV STKFLT STOP " +
		"SYS TERM TRAP TSTP TTIN TTOU URG USR1 USR2 VTALRM WINCH XCPU XFSZ RTMIN RTMAX") {
		names = append(names, corev1.Signal("SIG"+name))
	}
	for n := 1; n <= 15; n++ {
		names = append(names, corev1.Signal(fmt.Sprintf("SIGRTMIN+%d", n)))
	}
	for n := 14; n > 0; n-- {
		names = append(names, corev1.Signal(fmt.Sprintf("SIGRTMAX-%d", n)))
	}
	return names
}
