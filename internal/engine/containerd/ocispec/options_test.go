package ocispec

import (
	"encoding/json"
	"testing"

	"github.com/containerd/errdefs"
	"github.com/moby/moby/api/types/blkiodev"
	"github.com/moby/moby/api/types/container"
	"github.com/opencontainers/runtime-spec/specs-go"
)

// noChmod is a seccomp profile that denies only chmod, and only to containers without CAP_SYS_TIME.
const noChmod = `{"defaultAction":"SCMP_ACT_ALLOW","archMap":[{"architecture":"SCMP_ARCH_X86_64","subArchitectures":["SCMP_ARCH_X86"]},
{"architecture":"SCMP_ARCH_AARCH64","subArchitectures":["SCMP_ARCH_ARM"]}],
"syscalls":[{"names":["chmod","fchmod","fchmodat"],"action":"SCMP_ACT_ERRNO","errnoRet":13,"excludes":{"caps":["CAP_SYS_TIME"]}},
{"names":["sync"],"action":"SCMP_ACT_ERRNO","includes":{"arches":["amiga"]}}]}`

// Limits that the kernel cannot enforce are dropped with a warning.
func TestLimitsLeftOut(t *testing.T) {
	yes, seven := true, int64(7)
	r := container.Resources{
		Memory:               8 << 20,
		MemorySwap:           16 << 20,
		MemoryReservation:    7 << 20,
		MemorySwappiness:     &seven,
		OomKillDisable:       &yes,
		PidsLimit:            &seven,
		CPUShares:            5,
		CPUPeriod:            1000,
		CPUPercent:           5,
		CpusetCpus:           "0",
		BlkioWeight:          20,
		BlkioWeightDevice:    []*blkiodev.WeightDevice{{}},
		BlkioDeviceReadBps:   []*blkiodev.ThrottleDevice{{}},
		BlkioDeviceWriteBps:  []*blkiodev.ThrottleDevice{{}},
		BlkioDeviceReadIOps:  []*blkiodev.ThrottleDevice{{}},
		BlkioDeviceWriteIOps: []*blkiodev.ThrottleDevice{{}},
	}

	warnings, err := (&Host{}).FitResources(&r, false)
	if err != nil || len(warnings) != 15 {
		t.Errorf("%d warnings, %v: %q", len(warnings), err, warnings)
	}

	left, _ := json.Marshal(r)
	want, _ := json.Marshal(container.Resources{MemorySwap: -1})
	if string(left) != string(want) {
		t.Errorf("left %s; want %s", left, want)
	}

	r = container.Resources{CPURealtimeRuntime: 5}
	if _, err := (&Host{}).FitResources(&r, false); err == nil || err.Error() != "kernel does not support CPU real-time scheduler" {
		t.Errorf("real time: %v", err)
	}
}

func FuzzSeccomp(f *testing.F) {
	f.Add(noChmod)
	f.Add(`{"defaultAction":"SCMP_ACT_ERRNO","syscalls":[{"name":"x","action":"SCMP_ACT_ALLOW","includes":{"minKernel":"4.8"},"args":[null]}]}`)
	f.Add(`{"syscalls":[null]}`)
	f.Add(`{"syscalls":[{"includes":null,"excludes":{"minKernel":null}}],"Syscalls":[null]}`)
	f.Fuzz(func(t *testing.T, profile string) {
		s := &specs.Spec{
			Process: &specs.Process{Capabilities: &specs.LinuxCapabilities{Bounding: []string{"CAP_CHOWN"}}},
		}
		if got, err := loadSeccomp(profile, s); err != nil && !errdefs.IsInvalidArgument(err) {
			t.Errorf("%v, %v", got, err)
		}
	})
}

func FuzzDeviceRules(f *testing.F) {
	f.Add("c 1:3 rwm")
	f.Add("a *:* r")
	f.Fuzz(func(t *testing.T, rule string) {
		got, err := parseDeviceRules([]string{rule})
		if err == nil && (len(got) != 1 || got[0].Major == nil || got[0].Access == "") {
			t.Errorf("%q: %+v", rule, got)
		}
	})
}

func FuzzParseList(f *testing.F) {
	f.Add("0-3,7")
	f.Fuzz(func(t *testing.T, s string) {
		list, err := parseCPUSet(s)
		for _, x := range list {
			if err == nil && (x.first < 0 || x.last < x.first || x.last > 8191) {
				t.Errorf("%q: %v", s, list)
			}
		}
	})
}

func TestGPUCountIsBounded(t *testing.T) {
	r := container.DeviceRequest{Count: maxGPUs + 1, Capabilities: [][]string{{"gpu"}}}
	if names, err := deviceNames(r, true); err == nil {
		t.Errorf("%d names; want an error", len(names))
	}
}

func TestNoPingGroupsInAUserNamespace(t *testing.T) {
	for _, inUserNS := range []bool{false, true} {
		got := (&Host{inUserNS: inUserNS}).networkSysctls()
		if _, has := got["net.ipv4.ping_group_range"]; has == inUserNS {
			t.Errorf("in a user namespace: %t; sysctls %v, want the groups only outside", inUserNS, got)
		}
	}
}
