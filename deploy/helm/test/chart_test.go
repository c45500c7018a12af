// Package chart tests the Helm chart and the Kustomize example that is generated from it. It checks
// them against the types of the Kubernetes API, against orthanc-oauth check, and for the properties
// that a fleet needs. Run it with
//
//	make kubernetes
package chart

import (
	"slices"
	"strings"
	"testing"

	monitoring "github.com/prometheus-operator/prometheus-operator/pkg/apis/monitoring/v1"
	apps "k8s.io/api/apps/v1"
	core "k8s.io/api/core/v1"
	network "k8s.io/api/networking/v1"
)

func TestChart_PassesLint(t *testing.T) {
	for _, file := range valueFiles(t) {
		if out, err := runHelm(t, "lint", "..", "--strict", "--values", file); err != nil {
			t.Errorf("%s: %v\n%s", file, err, out)
		}
	}
}

func TestPods_FindEachOther(t *testing.T) {
	forEachRendering(t, func(t *testing.T, o renderedObjects) {
		fleet, rule := mustGet[*core.Service](t, o, "Service orthanc-fleet"), mustGet[*network.NetworkPolicy](t, o, "NetworkPolicy orthanc")
		if fleet.Spec.ClusterIP != core.ClusterIPNone || !fleet.Spec.PublishNotReadyAddresses {
			t.Errorf("the fleet's service name does not resolve to every instance: %+v", fleet.Spec)
		}
		for name, pod := range o.podTemplates() {
			for what, selector := range map[string]map[string]string{"service": fleet.Spec.Selector, "policy": rule.Spec.PodSelector.MatchLabels} {
				if !selectorMatches(selector, pod.Labels) {
					t.Errorf("%s selects %v, the pods of %s have %v", what, selector, name, pod.Labels)
				}
			}
		}
		for _, protocol := range []core.Protocol{core.ProtocolTCP, core.ProtocolUDP} {
			if !slices.ContainsFunc(rule.Spec.Ingress[0].Ports, func(p network.NetworkPolicyPort) bool {
				return p.Port.IntValue() == 7946 && *p.Protocol == protocol
			}) {
				t.Errorf("%s 7946 is closed", protocol)
			}
		}
	})
}

func TestServices_SelectOnlyTheirOwnPods(t *testing.T) {
	forEachRendering(t, func(t *testing.T, o renderedObjects) {
		for name, object := range o {
			service, ok := object.(*core.Service)
			if !ok || name == "Service orthanc-fleet" {
				continue
			}
			var targets []string
			for pods, template := range o.podTemplates() {
				if selectorMatches(service.Spec.Selector, template.Labels) {
					targets = append(targets, strings.Fields(pods)[1])
				}
			}
			if len(targets) != 1 || targets[0] != service.Name {
				t.Errorf("%s selects %v", name, targets)
			}
		}
	})
}

func selectorMatches(selector, labels map[string]string) bool {
	for key, value := range selector {
		if labels[key] != value {
			return false
		}
	}
	return len(selector) > 0 // an empty selector would select everything, which is never intended
}

func TestSecrets_AreReadableOnlyByTheProcess(t *testing.T) {
	forEachRendering(t, func(t *testing.T, o renderedObjects) {
		for name, template := range o.podTemplates() {
			pod := template.Spec
			if pod.SecurityContext.FSGroup == nil || *pod.SecurityContext.FSGroup != *pod.SecurityContext.RunAsGroup || !*pod.SecurityContext.RunAsNonRoot {
				t.Errorf("the process of %s cannot read its files, or is root: %+v", name, pod.SecurityContext)
			}
			for _, v := range pod.Volumes {
				mode := new(int32)
				switch {
				case v.Secret != nil:
					mode = v.Secret.DefaultMode
				case v.Projected != nil:
					mode = v.Projected.DefaultMode
				default:
					continue
				}
				if *mode != 0o400 {
					t.Errorf("%s: volume %s has mode %o", name, v.Name, *mode)
				}
			}
		}
	})
}

// A probe that checked the status would restart a fleet, or take it out of service, whenever its
// provider is down.
func TestProbes_DependOnlyOnTheProcess(t *testing.T) {
	forEachRendering(t, func(t *testing.T, o renderedObjects) {
		for name, pod := range o.podTemplates() {
			c := pod.Spec.Containers[0]
			if c.ReadinessProbe == nil || c.ReadinessProbe.TCPSocket == nil {
				t.Errorf("the readiness of %s depends on more than its port", name)
			}
			// Only a sidecar waits for its keys. That takes up to 30 s, and must not get it restarted.
			switch startup := c.StartupProbe; {
			case startup == nil:
				t.Errorf("%s has no startup probe", name)
			case c.Name != "sidecar":
				if startup.TCPSocket == nil {
					t.Errorf("the start of %s depends on more than its port", name)
				}
			case startup.HTTPGet == nil || startup.HTTPGet.Path != "/dicomweb-oauth/live?ready" || startup.PeriodSeconds*startup.FailureThreshold <= 60:
				t.Errorf("%s has the startup probe %+v", name, startup)
			}
			live := c.LivenessProbe
			if live.Exec != nil && !slices.Equal(live.Exec.Command[:2], []string{"orthanc-oauth", "live"}) ||
				live.HTTPGet != nil && live.HTTPGet.Path != "/dicomweb-oauth/live" || live.Exec == nil && live.HTTPGet == nil {
				t.Errorf("%s has the liveness probe %+v", name, live)
			}
		}
	})
}

// Kubernetes tells a pod to stop before it routes requests elsewhere, so each pod needs a preStop
// hook. The script deploy/helm/test/fleet counts the requests that are lost.
func TestPods_StayUntilNoRequestReachesThem(t *testing.T) {
	forEachRendering(t, func(t *testing.T, o renderedObjects) {
		for name, pod := range o.podTemplates() {
			if c := pod.Spec.Containers[0]; c.Lifecycle == nil || c.Lifecycle.PreStop == nil {
				t.Errorf("%s has no preStop hook", name)
			}
		}
	})
}

// All members of a fleet must have one Prometheus job, because the alerts in deploy/prometheus
// count members by job.
func TestMonitors_MakeOneJobOfAFleet(t *testing.T) {
	o := decodeObjects(t, renderChart(t, "--values", "values/all.yaml"))
	for _, name := range []string{"orthanc", "orthanc-sidecar"} {
		label := mustGet[*monitoring.ServiceMonitor](t, o, "ServiceMonitor "+name).Spec.JobLabel
		if job := mustGet[*core.Service](t, o, "Service "+name).Labels[label]; job != "orthanc" {
			t.Errorf("the job of %s is %q", name, job)
		}
	}
}

// Pods must not get environment variables for the services of the namespace, because the image
// reads some of them as Orthanc settings. They must not get a token for the Kubernetes API either.
func TestPods_GetNoServiceLinksOrAccountToken(t *testing.T) {
	forEachRendering(t, func(t *testing.T, o renderedObjects) {
		for name, pod := range o.podTemplates() {
			if links, token := pod.Spec.EnableServiceLinks, pod.Spec.AutomountServiceAccountToken; links == nil || *links || token == nil || *token {
				t.Errorf("%s gets links to services or a token", name)
			}
		}
	})
}

// Neither the number of files nor an index upgrade, during which Orthanc does not respond, may
// prevent the start. An upgrade of 17 minutes has been observed.
func TestOrthanc_StartsWithALargeArchive(t *testing.T) {
	pod := mustGet[*apps.StatefulSet](t, renderKustomize(t), "StatefulSet orthanc").Spec.Template.Spec
	if policy := pod.SecurityContext.FSGroupChangePolicy; policy == nil || *policy != core.FSGroupChangeOnRootMismatch {
		t.Error("the owner of every file is changed at every start")
	}
	if start := pod.Containers[0].StartupProbe; start.PeriodSeconds*start.FailureThreshold < 3600 {
		t.Errorf("the startup probe gives up after %d s", start.PeriodSeconds*start.FailureThreshold)
	}
}

// Clouds assign an identity to pods through annotations and labels on the service account and on
// the pods.
func TestPods_HaveTheIdentityOfTheirServiceAccount(t *testing.T) {
	const annotations = "serviceAccount.annotations.eks\\.amazonaws\\.com/role-arn=arn:aws:iam::1:role/orthanc"
	for _, c := range []struct{ set, account, made string }{
		{set: "serviceAccount.name=", account: "default"},
		{set: "serviceAccount.name=imaging", account: "imaging"},
		{set: annotations, account: "orthanc", made: "orthanc"},
		{set: "serviceAccount.name=imaging," + annotations, account: "imaging", made: "imaging"},
	} {
		o := decodeObjects(t, renderChart(t, "--values", "values/sidecar.yaml", "--set", "orthanc.enabled=true", "--set", c.set))
		for name, pod := range o.podTemplates() {
			if pod.Spec.ServiceAccountName != c.account {
				t.Errorf("%s: %s runs as %q, want %q", c.set, name, pod.Spec.ServiceAccountName, c.account)
			}
		}
		if c.made == "" {
			if _, ok := o["ServiceAccount "+c.account]; ok {
				t.Errorf("%s: the chart creates an account that already exists", c.set)
			}
		} else if a := mustGet[*core.ServiceAccount](t, o, "ServiceAccount "+c.made); a.Annotations["eks.amazonaws.com/role-arn"] != "arn:aws:iam::1:role/orthanc" {
			t.Errorf("%s: annotations %v", c.set, a.Annotations)
		}
	}
	for name, pod := range decodeObjects(t, renderChart(t, "--values", "values/all.yaml")).podTemplates() {
		if pod.Labels["azure.workload.identity/use"] != "true" || pod.Annotations["example.com/team"] != "radiology" {
			t.Errorf("%s lacks what was asked for: labels %v, annotations %v", name, pod.Labels, pod.Annotations)
		}
	}
}

// Each invalid value must be refused with a message that says what to do.
func TestValues_ThatCannotWorkAreRefused(t *testing.T) {
	for value, want := range map[string]string{
		"sidecar.enabled=true":                      "sidecar.tlsSecret: set this to the name of a Secret",
		"sidecar.enabled=true,sidecar.storage=null": "kubectl delete statefulset orthanc-sidecar",
		"orthanc.replica=2":                         "replica",
		"podLabels.app\\.kubernetes\\.io/name=pacs": "app.kubernetes.io/name",
		"podLabels.use=true":                        "podLabels",
		"podSpec.volumes=mine":                      "volumes",
		"oauth.Gossip.BindPort=7950":                "7946",
		"orthanc.config.HttpPort=80":                "8042",
		"orthanc.config.SslEnabled=true":            "false",
	} {
		if out, err := runHelm(t, "template", "orthanc", "..", "--set", value); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: %v\n%s", value, err, out)
		}
	}
}
