package composekey

import "testing"

func TestPathsBecomeKeys(t *testing.T) {
	for path, want := range map[string]string{
		"Env[Log.Level]":                        "environment[Log.Level]",
		"Healthcheck.StartPeriod":               "healthcheck.start_period",
		"Limits.CPUs":                           "deploy.resources.limits.cpus",
		"Resources.Limits.NanoCPUs":             "deploy.resources.limits.cpus",
		"DNSConfig.Search":                      "dns_search",
		"Secrets[pw].File.UID":                  "secrets[pw].uid",
		"Labels[shoal.http]":                    "deploy.labels[shoal.http]",
		"ContainerLabels[shoal.pre-start]":      "pre_start",
		"TaskTemplate.ContainerSpec.Labels.a.B": "labels[a.B]",
		"Labels.com.docker.stack.image":         "image",
	} {
		if got := Of(path); got != want || Of(got) != want {
			t.Errorf("%s: got %q and then %q, want %q both times", path, got, Of(got), want)
		}
	}
}
