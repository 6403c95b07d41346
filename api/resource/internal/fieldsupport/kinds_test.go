package fieldsupport_test

import (
	"reflect"

	"github.com/shepherd-project/shepherd/api/resource"
	"github.com/shepherd-project/shepherd/api/resource/internal/fieldsupport"
)

func init() {
	for _, k := range resource.All() {
		if k.GVK.Group != "admissionregistration.k8s.io" { // Kubernetes' own admission plugins read these objects
			fieldsupport.KindTypes = append(fieldsupport.KindTypes, reflect.TypeOf(k.New()).Elem())
		}
	}
}
