package controllers

import (
	"github.com/shepherd-project/shepherd/api/admission"
	"github.com/shepherd-project/shepherd/api/admission/builtin"
	"github.com/shepherd-project/shepherd/controllers/internal/admit"
)

// admissionChain returns the API server's chain, or without one only the built-in steps.
func (d *Deps) admissionChain() admit.Chain {
	if d.Admission == nil {
		return admit.Chain{Steps: &builtin.Steps{Decoder: d.Decoder, EvictionGrace: d.Config.EvictionGrace}}
	}
	return admit.Chain{Steps: d.Admission.Builtin(), Reviewer: reviewer{d.Admission}}
}

// reviewer keeps the controllers' packages from importing the webhook and policy plugins.
type reviewer struct{ *admission.Chain }

func (r reviewer) Extensions() admit.Extensions {
	if e := r.Chain.Extensions(); e != nil {
		return e
	}
	return nil
}
