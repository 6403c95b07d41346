package image

import (
	"github.com/shepherd-project/shepherd/agent/image/imageformat"
)

// These are short names for what this package uses most of package imageformat.
const maxManifest, maxConfig = imageformat.MaxManifest, imageformat.MaxConfig

var (
	digestBytes   = imageformat.Digest
	checkBlob     = imageformat.CheckBlob
	parseManifest = imageformat.ParseManifest
	parseConfig   = imageformat.ParseConfig
)
