package apiserver

import (
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/utils/ptr"
	"sigs.k8s.io/yaml"

	"github.com/shepherd-project/shepherd/api/apiserver/internal/codec"
)

// TestManifestsOfCharts applies what charts commonly render, unchanged. The
// warnings that each object gets stand in its comments.
func TestManifestsOfCharts(t *testing.T) {
	t.Parallel()
	f := newFixture(t)
	files, err := filepath.Glob("testdata/manifests/*.yaml")
	if err != nil || len(files) == 0 {
		t.Fatalf("no manifests: %v", err)
	}
	for _, file := range files {
		data, err := os.ReadFile(file)
		if err != nil {
			t.Fatal(err)
		}
		for _, manifest := range strings.Split(string(data), "\n---\n") {
			var head struct {
				Kind     string
				Metadata struct{ Name, Namespace string }
			}
			if err := yaml.Unmarshal([]byte(manifest), &head); err != nil {
				t.Fatalf("%s: %v", file, err)
			}
			var want []string
			for line := range strings.Lines(manifest) {
				if text, ok := strings.CutPrefix(line, "# Warning: "); ok {
					want = append(want, "299 - "+strconv.Quote(strings.TrimSpace(text)))
				}
			}
			namespace := head.Metadata.Namespace
			if namespace == "" {
				namespace = "default"
			}
			group := "/api/v1"
			if head.Kind == "Deployment" {
				group = "/apis/apps/v1"
			}
			path := group + "/namespaces/" + namespace + "/" + strings.ToLower(head.Kind) + "s"
			body, err := yaml.YAMLToJSON([]byte(manifest)) // as clients do
			if err != nil {
				t.Fatalf("%s: %v", file, err)
			}
			r := f.do("POST", path+"?fieldValidation=Strict", codec.TypeJSON, string(body))
			got := r.header.Values("Warning")
			slices.Sort(got)
			slices.Sort(want)
			if r.code != http.StatusCreated || !slices.Equal(got, want) {
				t.Errorf("%s: %s %s: %d %.2000s\nwarnings %s\nwant     %s", file, head.Kind, head.Metadata.Name, r.code, r.body,
					strings.Join(got, "\n         "), strings.Join(want, "\n         "))
			}
			// Whoever applies the same finds no conflict, and changes owners alone.
			item, generation := path+"/"+head.Metadata.Name, r.text("metadata.generation")
			if r = f.applies(item, "m", string(body)); r.code != http.StatusOK || r.text("metadata.generation") != generation {
				t.Errorf("%s: %s %s applied: %d %.2000s", file, head.Kind, head.Metadata.Name, r.code, r.body)
			}
			f.unchanged(func() { f.want(f.applies(item, "m", string(body)), http.StatusOK, "") })
		}
	}
}

// TestStoredObjectsStayUpdatable: what an earlier version has accepted can be
// changed in all other ways, and says what is wrong with it. Such a new object
// is refused, and so is another value of the same kind.
func TestStoredObjectsStayUpdatable(t *testing.T) {
	t.Parallel()
	f := newFixture(t)
	template := corev1.PodTemplateSpec{ObjectMeta: metav1.ObjectMeta{Labels: map[string]string{"a": "b"}}, Spec: corev1.PodSpec{
		OS: &corev1.PodOS{Name: corev1.Windows},
		SecurityContext: &corev1.PodSecurityContext{
			Sysctls:        []corev1.Sysctl{{Name: "kernel.panic", Value: "1"}},
			WindowsOptions: &corev1.WindowsSecurityContextOptions{RunAsUserName: ptr.To("web")},
		},
		Containers: []corev1.Container{
			{Name: "first", Image: "i"},
			{Name: "second", Image: "i", Ports: []corev1.ContainerPort{{ContainerPort: 80, HostPort: 8080}}},
		},
	}}
	f.put(&appsv1.Deployment{ObjectMeta: metav1.ObjectMeta{Namespace: "default", Name: "old"}, Spec: appsv1.DeploymentSpec{
		Selector: &metav1.LabelSelector{MatchLabels: map[string]string{"a": "b"}}, Template: template}})
	f.put(&corev1.Pod{ObjectMeta: metav1.ObjectMeta{Namespace: "default", Name: "old"}, Spec: template.Spec})
	const deployment, pod = "/apis/apps/v1/namespaces/default/deployments/old", "/api/v1/namespaces/default/pods/old"
	const strategic, merge = "application/strategic-merge-patch+json", "application/merge-patch+json"

	for _, c := range []struct {
		name, path, media, patch string
		code, warnings           int
		text                     string
	}{
		{"scale", deployment + "/scale", merge, `{"spec":{"replicas":3}}`, 200, 3, `"replicas":3`},
		{"label", deployment, merge, `{"metadata":{"labels":{"x":"y"}}}`, 200, 3, ""},
		{"new image", deployment, strategic, `{"spec":{"template":{"spec":{"containers":[{"name":"first","image":"j"}]}}}}`, 200, 3, ""},
		{"status", deployment + "/status", merge, `{"status":{"observedGeneration":1}}`, 200, 0, ""},
		{"one container less", deployment, strategic, `{"spec":{"template":{"spec":{"containers":[{"name":"first","$patch":"delete"}]}}}}`, 200, 3, ""},
		{"another name", deployment, merge, `{"spec":{"template":{"spec":{"securityContext":{"windowsOptions":{"runAsUserName":"other"}}}}}}`, 422, 0,
			"spec.template.spec.securityContext.windowsOptions.runAsUserName: Forbidden: all nodes run Linux"},
		{"relieved of it", deployment, merge, `{"spec":{"template":{"spec":{"securityContext":{"windowsOptions":null}}}}}`, 200, 2, ""},
		{"and back", deployment, merge, `{"spec":{"template":{"spec":{"securityContext":{"windowsOptions":{"runAsUserName":"web"}}}}}}`, 422, 0, "runAsUserName"},
		{"pod label", pod, merge, `{"metadata":{"labels":{"x":"y"}}}`, 200, 3, ""},
		{"pod status", pod + "/status", merge, `{"status":{"phase":"Running"}}`, 200, 0, ""},
	} {
		r := f.do("PATCH", c.path, c.media, c.patch)
		warnings := r.header.Values("Warning")
		if r.code != c.code || !strings.Contains(string(r.body), c.text) || len(warnings) != c.warnings {
			t.Errorf("%s: %d %.500s, warnings %q", c.name, r.code, r.body, warnings)
		}
		for _, text := range warnings {
			if !strings.HasPrefix(text, `299 - "spec.`) || !strings.Contains(text, "allowed because it is unchanged") {
				t.Errorf("%s: warning %s", c.name, text)
			}
		}
	}
	f.want(f.do("DELETE", deployment, "", ""), 200, "")
	f.want(f.do("DELETE", pod, "", ""), 200, "")
}

// TestWarningsOfUpdates: only what an update brings is warned of.
func TestWarningsOfUpdates(t *testing.T) {
	t.Parallel()
	f := newFixture(t)
	const services = "/api/v1/namespaces/default/services"
	f.want(f.do("POST", services, codec.TypeJSON, `{"metadata":{"name":"s"},"spec":{"type":"NodePort","ports":[{"port":80}]}}`), 201, "")
	for patch, want := range map[string]int{`{"metadata":{"labels":{"x":"y"}}}`: 0, `{"spec":{"externalName":"a.example"}}`: 1} {
		r := f.want(f.do("PATCH", services+"/s", "application/merge-patch+json", patch), 200, "")
		if got := r.header.Values("Warning"); len(got) != want {
			t.Errorf("%s: warnings %q", patch, got)
		}
	}
}
