package fieldsupport

import (
	"go/ast"
	"go/parser"
	"go/token"
	"os/exec"
	"path/filepath"
	"reflect"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/shepherd-project/shepherd/api/wire"
	_ "github.com/shepherd-project/shepherd/scripts/testenv"
)

// gatesVersion is the Kubernetes version that the lists below describe. They come from Kubernetes' list of gates
// for 1.37, and from the KEPs for what 1.38 has changed.
const gatesVersion = "1.38"

// defaultGates are on by default. Charts set their fields because of the version that the server reports.
var defaultGates = strings.Fields(`
	AtomicWriteVolumeUserFields ContainerRestartRules CSIServiceAccountTokenSecrets CSIStorageCapacity EmptyDirVolumeMode EnvFiles
	GRPCContainerProbeTLS H2CContainerProbe HostnameOverride HPAConfigurableTolerance ImageVolume MaxUnavailableStatefulSet
	MutableCSINodeAllocatableCount PodLevelResources SELinuxChangePolicy SELinuxMountReadWriteOncePod VolumeAttributesClass
	VolumeBindMountOptions VolumeLimitScaling`)

// lackingGates are on by default too, but need a component that Shepherd lacks.
var lackingGates = map[string]string{
	"ClusterTrustBundleProjection":                 "a signer that publishes bundles",
	"PodCertificateProjection":                     "a signer of pod certificates",
	"InPlacePodVerticalScalingSchedulerPreemption": "a scheduler that preempts for a resize",
}

// optionalGates are off by default.
var optionalGates = strings.Fields(`
	CgroupNamespacesSupport CgroupOptions CoordinatedLeaderElection CrossNamespaceVolumeDataSource CSIControllerGetNodeInfo
	EvictionRequestAPI GenericWorkload NetworkIsolatedPods PodFailurePolicyName SecurityProfileOCI WorkloadWithDeployment WorkloadWithJob`)

var gateMarker = regexp.MustCompile(`(?m)^\+featureGate=(\w+)`)

// gatedFields reads the markers in the source of a package. Its keys are TYPE.FIELD, with the names of Go.
func gatedFields(t *testing.T, importPath string) map[string]string {
	dir, err := exec.Command("go", "list", "-f", "{{.Dir}}", "-find", importPath).Output()
	if err != nil {
		t.Fatalf("find %s: %v", importPath, err)
	}
	path := filepath.Join(strings.TrimSpace(string(dir)), "types.go")
	file, err := parser.ParseFile(token.NewFileSet(), path, nil, parser.ParseComments|parser.SkipObjectResolution)
	if err != nil {
		t.Fatal(err)
	}
	gates, typeName := map[string]string{}, ""
	for node := range ast.Preorder(file) {
		switch node := node.(type) {
		case *ast.TypeSpec:
			typeName = node.Name.Name
		case *ast.Field:
			if marker := gateMarker.FindStringSubmatch(node.Doc.Text()); marker != nil && len(node.Names) > 0 {
				gates[typeName+"."+node.Names[0].Name] = marker[1]
			}
		}
	}
	return gates
}

// goName returns TYPE.FIELD, with the type that declares the field. That may be an inlined one.
func goName(typ reflect.Type, f jsonField) string {
	name := typ.FieldByIndex(f.index).Name
	if len(f.index) > 1 {
		typ = typ.FieldByIndex(f.index[:len(f.index)-1]).Type
	}
	return typ.Name() + "." + name
}

func TestFieldsFollowTheFeatureGates(t *testing.T) {
	if v := wire.ThisRelease().Kubernetes(); v.Major+"."+v.Minor != gatesVersion {
		t.Fatalf("the server reports %s.%s, and this test has the gates of %s: update its lists", v.Major, v.Minor, gatesVersion)
	}
	byPackage, seen := map[string]map[string]string{}, map[string]bool{}
	walkKinds(t, func(typ reflect.Type, rules []rule) {
		if byPackage[typ.PkgPath()] == nil {
			byPackage[typ.PkgPath()] = gatedFields(t, typ.PkgPath())
		}
		for _, f := range jsonFields(typ) {
			name := goName(typ, f)
			gate := byPackage[typ.PkgPath()][name]
			if gate == "" {
				continue
			}
			seen[gate] = true
			isDefault := slices.Contains(defaultGates, gate)
			if !isDefault && lackingGates[gate] == "" && !slices.Contains(optionalGates, gate) {
				t.Errorf("%s has the gate %s: add that to one of the lists", name, gate)
			}
			for _, r := range rules {
				invalidAnyway := typ.Name() == "EphemeralContainer" && f.name == "restartPolicyRules"
				if r.effect < effectIgnored || !slices.Contains(r.fields, f.name) || invalidAnyway {
					continue
				}
				if isDefault {
					t.Errorf("%s is on by default (%s), but: %s", name, gate, r.reason)
				}
				if !strings.Contains(r.reason, "not supported") {
					t.Errorf("%s is valid in Kubernetes, so its refusal must say \"not supported\": %s", name, r.reason)
				}
			}
		}
	})
	for _, gate := range slices.Concat(defaultGates, optionalGates) {
		if !seen[gate] {
			t.Errorf("no field has the gate %s any more: remove it from its list", gate)
		}
	}
}
