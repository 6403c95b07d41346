// Package secondcopy has the agent's paths for a copy of an import that no user has asked for. Such a copy erases
// nothing, leaves the disk its headroom, and replaces no image. An agent of v0.11.0 lacks the paths, and so gets no copy.
package secondcopy

const (
	// PathArchive is like wire.PathImages.
	PathArchive = "/images/second-copy/archive"
	// PathBuild is like imported.PathReceive.
	PathBuild = "/images/second-copy/build"
)
