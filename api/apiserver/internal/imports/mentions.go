package imports

import (
	"bytes"
	"cmp"
	"compress/gzip"
	"encoding/base64"
	"encoding/json"
	"fmt"
	"io"
	"iter"
	"path"
	"regexp"
	"slices"
	"strings"
	"unicode"

	appsv1 "k8s.io/api/apps/v1"
	batchv1 "k8s.io/api/batch/v1"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/runtime"

	"github.com/shepherd-project/shepherd/api/resource"
	"github.com/shepherd-project/shepherd/api/wire"
	"github.com/shepherd-project/shepherd/api/wire/imported"
)

const (
	helmSecretPrefix = "sh.helm.release.v1."
	// maxHelmExpansion is how many times its stored size is read of a compressed release.
	maxHelmExpansion = 32
)

// mentions is the words of one object that may be the name of an image, or a part of one. A word too many keeps
// an image from its removal. A missing one may cost the image's only copy at a limit.
type mentions map[string]bool

// mentionsOf leaves out pods and Jobs that have ended. A pod also names the builds that it runs, whose tags may have moved.
func mentionsOf(obj runtime.Object) mentions {
	m := mentions{}
	switch obj := obj.(type) {
	case *corev1.Pod:
		if !wire.PodFinished(obj) {
			m.addTemplate(&corev1.PodTemplateSpec{ObjectMeta: obj.ObjectMeta, Spec: obj.Spec})
			m.addImages(slices.Values(runningBuilds(&obj.Status)))
		}
	case *corev1.ConfigMap:
		for key, text := range obj.Data {
			m.addText(key, text)
		}
	case *corev1.Secret:
		m.addSecret(obj)
	case *appsv1.ControllerRevision:
		m.addJSON(obj.Data.Raw)
	case *resource.Custom:
		m.addValue("", obj.Content)
		m.addAnnotations(obj.Annotations)
	default:
		m.addTemplate(templateOf(obj))
	}
	return m
}

// templateOf returns nil for an object that starts no more pods.
func templateOf(obj runtime.Object) *corev1.PodTemplateSpec {
	switch obj := obj.(type) {
	case *corev1.PodTemplate:
		return &obj.Template
	case *corev1.ReplicationController:
		return obj.Spec.Template
	case *appsv1.Deployment:
		return &obj.Spec.Template
	case *appsv1.ReplicaSet:
		return &obj.Spec.Template
	case *appsv1.StatefulSet:
		return &obj.Spec.Template
	case *appsv1.DaemonSet:
		return &obj.Spec.Template
	case *batchv1.CronJob:
		return &obj.Spec.JobTemplate.Spec.Template
	case *batchv1.Job:
		if !slices.ContainsFunc(obj.Status.Conditions, endsJob) {
			return &obj.Spec.Template
		}
	}
	return nil
}

func endsJob(c batchv1.JobCondition) bool {
	return c.Status == corev1.ConditionTrue && (c.Type == batchv1.JobComplete || c.Type == batchv1.JobFailed)
}

func runningBuilds(status *corev1.PodStatus) (builds []string) {
	for _, c := range slices.Concat(status.InitContainerStatuses, status.ContainerStatuses, status.EphemeralContainerStatuses) {
		builds = append(builds, c.ImageID)
		for _, mount := range c.VolumeMounts {
			if v := mount.VolumeStatus; v != nil && v.Image != nil {
				builds = append(builds, v.Image.ImageRef)
			}
		}
	}
	return builds
}

// addTemplate also reads the variables and arguments, from which a program may start a Job.
func (m mentions) addTemplate(template *corev1.PodTemplateSpec) {
	if template == nil {
		return
	}
	m.addImages(wire.ImagesOf(&template.Spec))
	m.addAnnotations(template.Annotations)
	for _, c := range slices.Concat(template.Spec.InitContainers, template.Spec.Containers) {
		m.addText("", strings.Join(slices.Concat(c.Command, c.Args), " "))
		for _, variable := range c.Env {
			m.addText(variable.Name, variable.Value)
		}
	}
}

// addAnnotations leaves out kubectl's copy of the manifest, which may be outdated.
func (m mentions) addAnnotations(annotations map[string]string) {
	for key, text := range annotations {
		if key != corev1.LastAppliedConfigAnnotation {
			m.addText(key, text)
		}
	}
}

// addSecret takes only whole names from a Secret other than Helm's. Otherwise each tag would be a guess at its values.
func (m mentions) addSecret(secret *corev1.Secret) {
	if !strings.HasPrefix(secret.Name, helmSecretPrefix) {
		words := mentions{}
		for _, text := range secret.Data {
			words.addText("", string(text))
		}
		for word := range words {
			if strings.Contains(word, "/") {
				m.addImages(slices.Values([]string{word}))
			}
		}
		return
	}
	var release struct {
		Manifest string
		Hooks    []struct{ Manifest string }
	}
	text := helmRelease(secret)
	if json.Unmarshal(text, &release) != nil {
		release.Manifest = string(text)
	}
	m.addText("", release.Manifest)
	for _, hook := range release.Hooks {
		m.addText("", hook.Manifest)
	}
}

// helmRelease returns the JSON of a revision, with its manifests. Of a damaged one it returns what can be read, because
// Helm cannot roll back to that.
func helmRelease(secret *corev1.Secret) []byte {
	stored := secret.Data["release"]
	plain, err := gzip.NewReader(base64.NewDecoder(base64.StdEncoding, bytes.NewReader(stored)))
	if err != nil {
		return nil
	}
	text, _ := io.ReadAll(io.LimitReader(plain, maxHelmExpansion*int64(len(stored))))
	return text
}

func (m mentions) addJSON(text []byte) {
	var value any
	if json.Unmarshal(text, &value) != nil {
		value = string(text)
	}
	m.addValue("", value)
}

// addValue takes decoded JSON. A tag such as 42 or 1.5 may be a number there.
func (m mentions) addValue(key string, value any) {
	switch value := value.(type) {
	case map[string]any:
		for key, field := range value {
			if name, isPair := value["name"].(string); isPair && key == "value" { // a variable or a parameter
				key = name
			}
			m.addValue(key, field)
		}
	case []any:
		for _, element := range value {
			m.addValue(key, element)
		}
	case string:
		m.addText(key, value)
	case int64, float64:
		m.addText(key, fmt.Sprint(value))
	}
}

// addImages takes whole names.
func (m mentions) addImages(images iter.Seq[string]) {
	for image := range images {
		m[imported.ParseName(wire.ShortImageName(image)).String()] = true
	}
}

// escapes are those of JSON in a text, whose letters would join the next word.
var escapes = strings.NewReplacer(`\n`, " ", `\t`, " ", `\/`, "/")

// versionKey matches what stands before a tag. Without it, each port and each count would pass for the tag of a build.
var versionKey = regexp.MustCompile(`(?i)tag|version|build|release|rev|image`)

// addText takes the value of a key, which may be "".
func (m mentions) addText(key, text string) {
	for word := range strings.FieldsFuncSeq(escapes.Replace(text), endsWord) {
		word = strings.Trim(word, ".:/@")
		switch isNumber := strings.Trim(word, "0123456789") == ""; {
		case word == "":
		case isNumber:
			if versionKey.MatchString(key) {
				m[word] = true
			}
		case !strings.ContainsAny(word, "/:@"):
			m[word], key = true, word
		default:
			m.addPath(word)
			key = "image" // a tag may follow its repository
		}
	}
}

func (m mentions) addPath(word string) {
	if at := strings.Index(word, wire.LocalRegistry+"/"); at > 0 { // as after docker://
		word = word[at:]
	}
	if hasVersion := strings.ContainsAny(path.Base(word), ":@"); hasVersion {
		m.addImages(slices.Values([]string{word}))
	}
	m[shortRepository(word)] = true
}

func endsWord(r rune) bool {
	return !unicode.IsLetter(r) && !unicode.IsDigit(r) && !strings.ContainsRune("._-/:@", r)
}

func shortRepository(repository string) string {
	return strings.TrimSuffix(wire.ShortImageName(repository+":latest"), ":latest")
}

// has reports whether the object names an image: in one word, or with its registry or its tag in words of their own.
func (m mentions) has(name imported.Name) bool {
	repository := shortRepository(name.Repository)
	for at := 0; ; {
		name.Repository = repository[at:]
		hasRegistry := at == 0 || m[repository[:at-1]]
		hasVersion := name.Tag == "latest" || m[cmp.Or(name.Tag, name.Digest)]
		if hasRegistry && (m[name.String()] || (m[name.Repository] && hasVersion)) {
			return true
		}
		slash := strings.IndexByte(name.Repository, '/')
		if slash < 0 {
			return false
		}
		at += slash + 1
	}
}
