package aws

import (
	"fmt"
	"os"
	"regexp"
	"slices"
	"testing"

	"go.yaml.in/yaml/v3"

	"shoal.dev/shoal/internal/cluster/cloudinfo"
)

// ingress is a rule of a security group, or the group with its rules.
type ingress struct {
	Group    string    `yaml:"GroupId"`
	Protocol string    `yaml:"IpProtocol"`
	From     int       `yaml:"FromPort"`
	To       int       `yaml:"ToPort"`
	Source   string    `yaml:"SourceSecurityGroupId"`
	Rules    []ingress `yaml:"SecurityGroupIngress"`
}

// Only long tests in the lab have security groups, and they do not use every port.
func TestSwarmPortsAreOpenOnlyBetweenMachines(t *testing.T) {
	row := regexp.MustCompile(`\| (\d+/\w+) \| (Between nodes|Nodes to managers) `)
	rows := row.FindAllSubmatch(readFile(t, "docs/reference/daemon.md"), -1)
	if len(rows) == 0 {
		t.Fatal("the table of ports is missing")
	}

	sources := readSources(t)
	for _, match := range rows {
		port := string(match[1])
		if !slices.Equal(sources[port], []string{"Machines"}) {
			t.Errorf("%s is open to %q", port, sources[port])
		}
		if !cloudinfo.IsMachinePort(port) {
			t.Errorf("%s may get a listener", port)
		}
	}
}

func TestGroupsReplaceMachinesThatDoNotJoin(t *testing.T) {
	var template struct {
		Resources map[string]struct {
			Properties struct {
				Hooks []map[string]string `yaml:"LifecycleHookSpecificationList"`
			} `yaml:"Properties"`
		} `yaml:"Resources"`
	}
	if err := yaml.Unmarshal(readFile(t, "dist/aws.yaml"), &template); err != nil {
		t.Fatal(err)
	}

	abandons := func(hook map[string]string) bool {
		return hook["LifecycleHookName"] == joinHook && hook["DefaultResult"] == "ABANDON"
	}
	for _, group := range []string{"ManagerGroup", "WorkerGroup"} {
		if hooks := template.Resources[group].Properties.Hooks; !slices.ContainsFunc(hooks, abandons) {
			t.Errorf("%s has the hooks %v, want %s with ABANDON", group, hooks, joinHook)
		}
	}
}

// readSources returns the security groups that may connect to the machines, by "PORT/PROTOCOL".
func readSources(t *testing.T) map[string][]string {
	var template struct {
		Resources map[string]struct {
			Properties ingress `yaml:"Properties"`
		} `yaml:"Resources"`
	}
	if err := yaml.Unmarshal(readFile(t, "dist/aws.yaml"), &template); err != nil {
		t.Fatal(err)
	}

	rules := template.Resources["Machines"].Properties.Rules
	for _, r := range template.Resources {
		if r.Properties.Group == "Machines" {
			rules = append(rules, r.Properties)
		}
	}

	sources := map[string][]string{}
	for _, r := range rules {
		for n := r.From; n <= r.To; n++ {
			port := fmt.Sprint(n, "/", r.Protocol)
			sources[port] = append(sources[port], r.Source)
		}
	}

	return sources
}

func readFile(t *testing.T, name string) []byte {
	data, err := os.ReadFile("../../../../" + name)
	if err != nil {
		t.Fatal(err)
	}
	return data
}
