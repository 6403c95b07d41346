package controllers

import (
	networkingv1 "k8s.io/api/networking/v1"

	"github.com/shepherd-project/shepherd/api/resource"
	"github.com/shepherd-project/shepherd/controllers/internal/config"
	"github.com/shepherd-project/shepherd/controllers/internal/res"
	"github.com/shepherd-project/shepherd/fsm"
)

// RecordedSettings returns the CIDRs and node masks that the cluster has recorded, by the names of their settings.
// The controllers follow those, whatever their Config says.
func RecordedSettings(v *fsm.View) (map[string]string, error) {
	cidrs, err := resource.PublishedCIDRs(v)
	if err != nil || len(cidrs.Pods) == 0 {
		return nil, err
	}
	record, err := resource.Decode(v.Get(fsm.Key{Resource: res.ServiceCIDRs, Name: "kubernetes"}))
	if err != nil {
		return nil, err
	}
	settings := map[string]string{"cluster-cidr": config.JoinCIDRs(cidrs.Pods), "service-cidr": config.JoinCIDRs(cidrs.Services)}
	for _, cluster := range cidrs.Pods {
		if mask := record.(*networkingv1.ServiceCIDR).Annotations[config.NodeMaskAnnotation(cluster)]; mask != "" {
			settings[config.NodeMaskSetting(cluster)] = mask
		}
	}
	return settings, nil
}
