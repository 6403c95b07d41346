package podspec

import (
	"context"
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime/schema"
)

// knownObjects is one ConfigMap "cm" and one Secret "s".
type knownObjects struct{}

func (knownObjects) ConfigMap(_ context.Context, _, name string) (*corev1.ConfigMap, error) {
	if name != "cm" {
		return nil, apierrors.NewNotFound(schema.GroupResource{Resource: "configmaps"}, name)
	}
	return &corev1.ConfigMap{Data: map[string]string{"key": "value", "no good=": "x"}}, nil
}

func (knownObjects) Secret(_ context.Context, _, name string) (*corev1.Secret, error) {
	if name != "s" {
		return nil, apierrors.NewNotFound(schema.GroupResource{Resource: "secrets"}, name)
	}
	return &corev1.Secret{Data: map[string][]byte{"pw": []byte("hush")}}, nil
}

func TestEnvironment(t *testing.T) {
	yes := true
	named := func(n string) corev1.LocalObjectReference { return corev1.LocalObjectReference{Name: n} }
	pod := &corev1.Pod{ObjectMeta: metav1.ObjectMeta{Name: "web", Namespace: "ns", Labels: map[string]string{"app": "x"}}}
	c := corev1.Container{Name: "c",
		Resources: corev1.ResourceRequirements{Limits: corev1.ResourceList{corev1.ResourceCPU: resource.MustParse("250m")}},
		EnvFrom: []corev1.EnvFromSource{
			{Prefix: "CM_", ConfigMapRef: &corev1.ConfigMapEnvSource{LocalObjectReference: named("cm")}},
			{SecretRef: &corev1.SecretEnvSource{LocalObjectReference: named("absent"), Optional: &yes}},
		},
		Env: []corev1.EnvVar{
			{Name: "A", Value: "1"},
			{Name: "B", Value: "$(A)$(LATER)$$(A)"},
			{Name: "LATER", Value: "2"},
			{Name: "PW", ValueFrom: &corev1.EnvVarSource{SecretKeyRef: &corev1.SecretKeySelector{LocalObjectReference: named("s"), Key: "pw"}}},
			{Name: "GONE", ValueFrom: &corev1.EnvVarSource{ConfigMapKeyRef: &corev1.ConfigMapKeySelector{LocalObjectReference: named("cm"), Key: "none", Optional: &yes}}},
			{Name: "IP", ValueFrom: &corev1.EnvVarSource{FieldRef: &corev1.ObjectFieldSelector{FieldPath: "status.podIP"}}},
			{Name: "APP", ValueFrom: &corev1.EnvVarSource{FieldRef: &corev1.ObjectFieldSelector{FieldPath: "metadata.labels['app']"}}},
			{Name: "CPU", ValueFrom: &corev1.EnvVarSource{ResourceFieldRef: &corev1.ResourceFieldSelector{Resource: "limits.cpu"}}},
		}}
	pod.Spec.Containers = []corev1.Container{c}
	source := EnvSource{Objects: knownObjects{}, IPs: IPs{Pod: []netip.Addr{netip.MustParseAddr("10.0.0.2")}}}
	env, err := source.Build(t.Context(), pod, &c)
	if err != nil {
		t.Fatal(err)
	}
	want := []string{"CM_key=value", "A=1", "B=1$(LATER)$(A)", "LATER=2", "PW=hush", "IP=10.0.0.2", "APP=x", "CPU=1"}
	if !slices.Equal(env.list(), want) {
		t.Errorf("variables %q, want %q", env.list(), want)
	}
	if got := mergeEnv([]string{"PATH=/bin", "A=image"}, env); got[0] != "PATH=/bin" || got[1] != "CM_key=value" {
		t.Errorf("merged %q", got)
	}
	for _, bad := range []corev1.EnvVar{
		{Name: "X", ValueFrom: &corev1.EnvVarSource{SecretKeyRef: &corev1.SecretKeySelector{LocalObjectReference: named("absent"), Key: "k"}}},
		{Name: "X", ValueFrom: &corev1.EnvVarSource{ConfigMapKeyRef: &corev1.ConfigMapKeySelector{LocalObjectReference: named("cm"), Key: "none"}}},
		{Name: "X", ValueFrom: &corev1.EnvVarSource{FieldRef: &corev1.ObjectFieldSelector{FieldPath: "spec.secret"}}},
	} {
		if _, err := source.Build(t.Context(), pod, &corev1.Container{Name: "c", Env: []corev1.EnvVar{bad}}); !errors.Is(err, errConfig) {
			t.Errorf("error %v, want errConfig", err)
		}
	}
}

func TestCommand(t *testing.T) {
	env := &Env{values: map[string]string{"V": "v"}}
	entry, cmd := []string{"/entry"}, []string{"cmd"}
	for id, c := range map[string]struct{ command, args, want []string }{
		"container-image-defaults":        {nil, nil, []string{"/entry", "cmd"}},
		"container-args-override":         {nil, []string{"$(V)"}, []string{"/entry", "v"}},
		"container-command-override":      {[]string{"/own"}, nil, []string{"/own"}},
		"container-command-args-override": {[]string{"/own"}, []string{"x"}, []string{"/own", "x"}},
	} {
		t.Run(id, func(t *testing.T) {
			got, err := command(&corev1.Container{Command: c.command, Args: c.args}, entry, cmd, env)
			if err != nil || !slices.Equal(got, c.want) {
				t.Errorf("%v %v: %v, %v", c.command, c.args, got, err)
			}
		})
	}
	if _, err := command(&corev1.Container{}, nil, nil, env); !errors.Is(err, errConfig) {
		t.Errorf("error %v, want errConfig", err)
	}
}

func TestNonRoot(t *testing.T) {
	for user, ok := range map[string]bool{"": false, "0": false, "0:5": false, "root": false, "web": false, "7": true, "7:0": true} {
		if err := checkNonRoot(true, user); (err == nil) != ok {
			t.Errorf("user %q: %v", user, err)
		}
	}
}

func TestResolve(t *testing.T) {
	env := &Env{values: map[string]string{"A": "a", "EMPTY": ""}}
	for text, want := range map[string]string{"x/$(A)": "x/a", "$(EMPTY)": "", "$$(B)": "$(B)"} {
		if got, err := env.Resolve(text); err != nil || got != want {
			t.Errorf("%s: %q, %v", text, got, err)
		}
	}
	if _, err := env.Resolve("$(A)/$(B)"); err == nil || !strings.Contains(err.Error(), "variable B") {
		t.Errorf("a variable that does not exist: %v", err)
	}
}

// Variables that refer to each other grow exponentially. Their expansion stops at the kernel's limits.
func TestVariablesThatMultiply(t *testing.T) {
	ten := func(s string) string { return strings.Repeat(s, 10) }
	multiply := []corev1.EnvVar{{Name: "V0", Value: ten("x")}}
	for i := range 20 {
		multiply = append(multiply, corev1.EnvVar{Name: fmt.Sprint("V", i+1), Value: ten(fmt.Sprintf("$(V%d)", i))})
	}
	var many []corev1.EnvVar
	for i := range 1000 {
		many = append(many, corev1.EnvVar{Name: fmt.Sprint("M", i), Value: "$(V4)"})
	}
	few := multiply[:5]
	source := EnvSource{Objects: knownObjects{}}
	for what, c := range map[string]corev1.Container{
		"one variable":   {Env: multiply},
		"many variables": {Env: slices.Concat(few, many)},
		"one argument":   {Env: few, Args: []string{ten("$(V4)")}},
		"many arguments": {Env: few, Command: slices.Repeat([]string{"$(V4)"}, 1000)},
	} {
		env, err := source.Build(t.Context(), &corev1.Pod{}, &c)
		if err == nil {
			_, err = command(&c, nil, nil, env)
		}
		if !errors.Is(err, errConfig) || !strings.Contains(err.Error(), "the limit of") {
			t.Errorf("%s: %v", what, err)
		}
	}
}

func TestExpand(t *testing.T) {
	lookup := func(name string) (string, bool) {
		v, ok := map[string]string{"A": "1", "EMPTY": "", "NEST": "$(A)"}[name]
		return v, ok
	}
	for in, want := range map[string]string{
		"plain": "plain", "$(A)": "1", "x$(A)y$(A)": "x1y1", "$(NONE)": "$(NONE)", "$$(A)": "$(A)", "$(EMPTY)": "",
		"$(A": "$(A", "$": "$", "$x": "$x", "$(NEST)": "$(A)", "$$$(A)": "$1",
	} {
		if got, err := expand(in, lookup); got != want || err != nil {
			t.Errorf("%q: %q, want %q", in, got, want)
		}
	}
}

func TestPodFieldOfAServiceAccount(t *testing.T) {
	for name, want := range map[string]string{"": "default", "builder": "builder"} {
		got, err := PodField(&corev1.Pod{Spec: corev1.PodSpec{ServiceAccountName: name}}, "spec.serviceAccountName", IPs{})
		if err != nil || got != want {
			t.Errorf("account %q is shown as %q, %v; want %q", name, got, err, want)
		}
	}
}
