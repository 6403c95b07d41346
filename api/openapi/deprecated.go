package openapi

// Names of the first release, kept for programs that import them.

// Deprecated: use V3, and compress its result.
func V3Gzip(path string) ([]byte, bool) {
	file, ok := loaded().files[path]
	if !ok || !isV3(path) {
		return nil, false
	}
	return packed(file), true
}
