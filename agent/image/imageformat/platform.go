package imageformat

import (
	"runtime"
	"slices"
	"strings"

	v1 "github.com/google/go-containerregistry/pkg/v1"
	"golang.org/x/sys/cpu"
)

// allVariants has the variants of all architectures, each in the order of cpuVariants.
var allVariants = []string{"", "1", "2", "3", "4", "8", "8.0", "8.1", "8.2", "8.3", "8.4", "8.5", "9", "9.0"}

// choosePlatform picks an entry of an index for an architecture, or for this machine's CPU if that is "".
func choosePlatform(list []v1.Descriptor, architecture string) (v1.Descriptor, bool) {
	if architecture == "" {
		return chooseVariant(list, runtime.GOARCH, cpuVariants())
	}
	return chooseVariant(list, architecture, allVariants)
}

// chooseVariant takes the first of variants that the index has, and else an entry without a platform.
// So the baseline wins, as under containerd, and an image can be copied between different CPUs.
func chooseVariant(list []v1.Descriptor, arch string, variants []string) (v1.Descriptor, bool) {
	for _, variant := range variants {
		if i := slices.IndexFunc(list, func(d v1.Descriptor) bool {
			p := d.Platform
			return p != nil && strings.EqualFold(p.OS, "linux") && goArch(p.Architecture) == arch && strings.TrimPrefix(strings.ToLower(p.Variant), "v") == variant
		}); i >= 0 {
			return list[i], true
		}
	}
	for _, d := range slices.Backward(list) {
		if d.Platform == nil {
			return d, true
		}
	}
	return v1.Descriptor{}, false
}

func goArch(name string) string {
	switch name = strings.ToLower(name); name {
	case "x86_64", "x86-64":
		return "amd64"
	case "aarch64":
		return "arm64"
	}
	return name
}

// cpuVariants lists the variants that this CPU runs, without their "v", from the baseline up.
func cpuVariants() []string {
	if runtime.GOARCH == "arm64" {
		variants := []string{"", "8", "8.0"}
		if cpu.ARM64.HasATOMICS && cpu.ARM64.HasASIMDRDM {
			variants = append(variants, "8.1")
			if cpu.ARM64.HasDCPOP {
				variants = append(variants, "8.2")
			}
		}
		if cpu.ARM64.HasSVE2 {
			variants = append(variants, "8.3", "8.4", "8.5", "9", "9.0")
		}
		return variants
	}
	x, variants := &cpu.X86, []string{"", "1", "2", "3", "4"}
	switch {
	case !x.HasSSE42 || !x.HasSSSE3 || !x.HasPOPCNT || !x.HasCX16:
		return variants[:2]
	case !x.HasAVX2 || !x.HasBMI2 || !x.HasFMA:
		return variants[:3]
	case !x.HasAVX512F || !x.HasAVX512BW || !x.HasAVX512CD || !x.HasAVX512DQ || !x.HasAVX512VL:
		return variants[:4]
	}
	return variants
}
