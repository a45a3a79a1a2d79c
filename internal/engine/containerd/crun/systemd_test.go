package crun

import (
	"encoding/json"
	"fmt"
	"testing"

	"github.com/opencontainers/runtime-spec/specs-go"
)

func TestUnitLimits(t *testing.T) {
	for limits, want := range map[string]string{
		`{}`:                                       "map[]",
		`{"memory": {"limit": 64, "swap": 96}}`:    "map[MemoryMax:64 MemorySwapMax:32]",
		`{"memory": {"limit": 64, "swap": -1}}`:    "map[MemoryMax:64 MemorySwapMax:-1]",
		`{"memory": {"reservation": 8}}`:           "map[MemoryLow:8]",
		`{"cpu": {"quota": 12345}}`:                "map[CPUQuotaPerSecUSec:130000]",
		`{"cpu": {"quota": 2000, "period": 1000}}`: "map[CPUQuotaPerSecUSec:2000000]",
		`{"cpu": {"quota": -1, "shares": 2}}`:      "map[CPUQuotaPerSecUSec:-1 CPUWeight:1]",
		`{"pids": {"limit": -1}}`:                  "map[TasksMax:-1]",
	} {
		var r specs.LinuxResources
		if err := json.Unmarshal([]byte(limits), &r); err != nil {
			t.Fatal(err)
		}
		if got := fmt.Sprint(unitLimits(&r)); got != want {
			t.Errorf("%s: got %s, want %s", limits, got, want)
		}
	}
}

func TestUnitGetsTheLimitOfProcesses(t *testing.T) {
	for limit, want := range map[int64]string{-1: "uint64 4194304", 9000: "uint64 9000"} {
		spec := plainSpec()
		spec.Linux.Resources.Pids.Limit = &limit
		if got := mustAdapt(t, spec, true).Annotations["org.systemd.property.TasksMax"]; got != want {
			t.Errorf("limit %d: got %q, want %q", limit, got, want)
		}
	}
}

func TestAdaptAsksForNoControllerWithoutALimit(t *testing.T) {
	spec := plainSpec()
	spec.Linux.Resources.CPU, spec.Linux.Resources.BlockIO = &specs.LinuxCPU{}, &specs.LinuxBlockIO{}
	if got := mustAdapt(t, spec, true).Linux.Resources; got.CPU != nil || got.Memory != nil || got.BlockIO != nil {
		t.Errorf("got the limits %+v, want only those on devices", got)
	}
}
