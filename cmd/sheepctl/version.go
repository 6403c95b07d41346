package main

import (
	_ "unsafe" // for go:linkname

	"k8s.io/component-base/version"
	"k8s.io/kubectl/pkg/cmd/apply"
	cmdutil "k8s.io/kubectl/pkg/cmd/util"

	"github.com/shepherd-project/shepherd/api/wire"
)

// kubectl expects linker flags to set these variables, and `go install` passes none.
var (
	//go:linkname kubectlMajor k8s.io/component-base/version.gitMajor
	kubectlMajor string
	//go:linkname kubectlMinor k8s.io/component-base/version.gitMinor
	kubectlMinor string
	//go:linkname kubectlVersion k8s.io/component-base/version.gitVersion
	kubectlVersion string
	//go:linkname kubectlCommit k8s.io/component-base/version.gitCommit
	kubectlCommit string
	//go:linkname kubectlTreeState k8s.io/component-base/version.gitTreeState
	kubectlTreeState string
)

func init() {
	v := wire.ThisRelease().Kubernetes()
	kubectlMajor, kubectlMinor, kubectlVersion, kubectlCommit, kubectlTreeState = v.Major, v.Minor, v.GitVersion, v.GitCommit, v.GitTreeState
	apply.ApplySetToolVersion = v.GitVersion
	cmdutil.CheckErr(version.SetDynamicVersion(v.GitVersion))
}
