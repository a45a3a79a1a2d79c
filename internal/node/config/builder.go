package config

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"runtime"
	"strconv"
	"strings"
	"time"

	"github.com/docker/go-units"

	"shoal.dev/shoal/internal/engine"
)

// builderConfig is the "builder" object of daemon.json. KeepStorage is Docker's older name for ReservedSpace.
type builderConfig struct {
	GC struct {
		Enabled       *bool    `json:"enabled"`
		Policy        []gcRule `json:"policy"`
		KeepStorage   string   `json:"defaultKeepStorage"`
		ReservedSpace string   `json:"defaultReservedSpace"`
		MaxUsedSpace  string   `json:"defaultMaxUsedSpace"`
		MinFreeSpace  string   `json:"defaultMinFreeSpace"`
	} `json:"gc"`

	// These are numbers or strings.
	Memory json.RawMessage `json:"memory"`
	CPUs   json.RawMessage `json:"cpus"`

	// These are read only to warn that they have no effect.
	Entitlements map[string]any `json:"entitlements"`
	History      map[string]any `json:"history"`
}

// gcRule is one rule for trimming the build cache.
type gcRule struct {
	All           bool     `json:"all"`
	Filter        []string `json:"filter"`
	KeepStorage   string   `json:"keepStorage"`
	ReservedSpace string   `json:"reservedSpace"`
	MaxUsedSpace  string   `json:"maxUsedSpace"`
	MinFreeSpace  string   `json:"minFreeSpace"`
}

// BuildCachePolicy returns the limits of the build cache. If they are invalid, it returns the defaults and a warning:
// a node must not stay down for the sake of its cache.
func (c *Config) BuildCachePolicy() (policy engine.BuildCachePolicy, warnings []string) {
	if c.Builder == nil {
		return policy, nil
	}

	var b builderConfig
	err := json.Unmarshal(c.Builder, &b)
	if err == nil {
		policy, err = b.cachePolicy()
	}
	if err != nil {
		warnings = append(warnings, fmt.Sprintf(
			`"builder" in the configuration is invalid, so the build cache has its default limits: %s`, err))
	}

	if len(b.Entitlements)+len(b.History) > 0 {
		warnings = append(warnings, `"builder.entitlements" and "builder.history" in the configuration have no effect`)
	}

	return policy, warnings
}

// The smallest cap within which a step can start.
const (
	minBuildMemory = 16 << 20
	minBuildCPUs   = 0.01
)

// BuildCap returns the limits of the builds of stacks. One that is invalid gets its default, and an error that is meant
// as a warning.
func (c *Config) BuildCap() (limits engine.BuildCap, warning error) {
	var b builderConfig
	_ = json.Unmarshal(c.Builder, &b) // BuildCachePolicy reports it

	const invalid = `"builder.%s" in the configuration is %s, so builds have the default limit: give %s`
	var memoryErr, cpusErr error
	if b.Memory != nil {
		size, err := units.RAMInBytes(strings.Trim(string(b.Memory), `"`))
		if err == nil && size >= minBuildMemory {
			limits.Memory = size
		} else {
			memoryErr = fmt.Errorf(invalid, "memory", b.Memory, `a size of at least 16MB, such as "2GB"`)
		}
	}

	if b.CPUs != nil {
		cpus, err := strconv.ParseFloat(strings.Trim(string(b.CPUs), `"`), 64)
		if err == nil && cpus >= minBuildCPUs {
			limits.CPUs = min(cpus, float64(runtime.NumCPU()))
		} else {
			cpusErr = fmt.Errorf(invalid, "cpus", b.CPUs, "a number of at least 0.01, such as 1.5")
		}
	}

	return limits, errors.Join(memoryErr, cpusErr)
}

func (b *builderConfig) cachePolicy() (engine.BuildCachePolicy, error) {
	gc := b.GC
	if gc.Enabled != nil && !*gc.Enabled {
		return engine.BuildCachePolicy{Rules: []engine.PruneBuildOptions{}}, nil
	}

	limits, err := gcRule{
		ReservedSpace: cmp.Or(gc.ReservedSpace, gc.KeepStorage),
		MaxUsedSpace:  gc.MaxUsedSpace,
		MinFreeSpace:  gc.MinFreeSpace,
	}.parse()
	if err != nil {
		return engine.BuildCachePolicy{}, fmt.Errorf("builder.gc: %w", err)
	}

	policy := engine.BuildCachePolicy{Limits: limits}
	for i, r := range gc.Policy {
		rule, err := r.parse()
		if err != nil {
			return engine.BuildCachePolicy{}, fmt.Errorf("builder.gc.policy[%d]: %w", i, err)
		}

		policy.Rules = append(policy.Rules, rule)
	}

	return policy, nil
}

func (r gcRule) parse() (o engine.PruneBuildOptions, err error) {
	o.All = r.All
	for field, size := range map[*int64]string{
		&o.Reserved: cmp.Or(r.ReservedSpace, r.KeepStorage),
		&o.MaxUsed:  r.MaxUsedSpace,
		&o.MinFree:  r.MinFreeSpace,
	} {
		*field, err = units.RAMInBytes(cmp.Or(size, "0"))
		if err != nil || *field < 0 {
			return o, fmt.Errorf(`%q: give a size, such as "20GB"`, size)
		}
	}

	var conditions []string
	for filter := range strings.SplitSeq(strings.Join(r.Filter, ","), ",") {
		name, value, _ := strings.Cut(strings.TrimSpace(filter), "=")
		value = strings.TrimPrefix(value, "=")
		switch name {
		case "":
		case "until", "unused-for":
			o.Unused, err = time.ParseDuration(value)
			if err != nil {
				return o, fmt.Errorf("filter %q: give a duration, such as 48h", filter)
			}
		case "inuse", "shared", "private":
			conditions = append(conditions, name)
		case "id", "parent", "type", "description":
			conditions = append(conditions, fmt.Sprintf("%s==%q", name, value))
		default:
			return o, fmt.Errorf("filter %q: use unused-for, id, parent, type, description, inuse, shared or private",
				filter)
		}
	}

	if conditions != nil {
		o.Filters = []string{strings.Join(conditions, ",")} // all must match
	}

	return o, nil
}
