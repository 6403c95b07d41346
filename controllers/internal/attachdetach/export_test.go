package attachdetach

// The tests are external, because they also run controllers that import this one.

const (
	AnnotationOutOfService = annotationOutOfService
	AttacherTimeout        = attacherTimeout
)

var GrantsOf = grantsOf
