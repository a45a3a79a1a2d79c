package compose

import (
	"fmt"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"sync"
)

// A cast converts text to the type that the schema wants.
type cast func(text string) (any, error)

func asInt(text string) (any, error)   { return strconv.Atoi(text) }
func asFloat(text string) (any, error) { return strconv.ParseFloat(text, 64) }

func asBool(text string) (any, error) {
	switch strings.ToLower(text) {
	case "y", "yes", "true", "on":
		return true, nil
	case "n", "no", "false", "off":
		return false, nil
	}
	return nil, strconv.ErrSyntax
}

// castValue converts v if it is text that fits. The schema reports other text.
func castValue(v any, to cast) any {
	if text, ok := v.(string); ok {
		if typed, err := to(text); err == nil {
			return typed
		}
	}
	return v
}

// servicePaths returns a pattern for paths below a service, or for the full paths in others.
// It is compiled at its first use, so that commands without a Compose file do not pay for it.
func servicePaths(below string, others ...string) func() *regexp.Regexp {
	return sync.OnceValue(func() *regexp.Regexp {
		return regexp.MustCompile(`^(` + strings.Join(append(others, `/services/[^/]+/(`+below+`)`), "|") + `)$`)
	})
}

var (
	intPath = servicePaths(`healthcheck/retries|oom_score_adj|pids_limit|scale|ulimits/[^/]+(/soft|/hard)?|` +
		`ports/\d+/(target|published)|deploy/(replicas|(update|rollback)_config/parallelism|` +
		`restart_policy/max_attempts|placement/max_replicas_per_node|resources/limits/pids|` +
		`resources/reservations/generic_resources/\d+/discrete_resource_spec/value)`)
	floatPath = servicePaths(`deploy/(update|rollback)_config/max_failure_ratio`)
	boolPath  = servicePaths(`init|privileged|read_only|stdin_open|tty|healthcheck/disable|depends_on/[^/]+/required|`+
		`volumes/\d+/(read_only|volume/nocopy|bind/create_host_path)`,
		`/networks/[^/]+/(internal|attachable|enable_ipv6)`, `/(networks|volumes|secrets|configs)/[^/]+/external`)
	// quantityPath matches the numbers that the schema wants as text.
	quantityPath = servicePaths(`deploy/resources/[^/]+/(cpus|memory)`)
	// setPath matches the lists in which a repeated entry means nothing.
	setPath = servicePaths(`environment|labels|deploy/labels|sysctls|extra_hosts|cap_add|cap_drop|dns|dns_search|`+
		`expose|networks|networks/[^/]+/aliases|volumes|security_opt|links|external_links`,
		`/(networks|volumes|secrets|configs)/[^/]+/labels`)
	// optionalPath matches the keys that mean nothing if they are empty, unlike a variable or a network of a service.
	optionalPath = servicePaths(`[^/]+|(healthcheck|logging)/[^/]+|networks/[^/]+/[^/]+|deploy/[^/]+|`+
		`deploy/(resources|placement|restart_policy|update_config|rollback_config)/.+`,
		`/(networks|volumes|secrets|configs)/[^/]+/[^/]+`)
)

// tidy returns v, which is at path, without the liberties that Compose allows and docker/cli's schema does not: quoted
// numbers and booleans, empty keys and repeated lines.
func tidy(v any, path string) any {
	switch v := v.(type) {
	case map[string]any:
		for key, e := range v {
			v[key] = tidy(e, path+"/"+key)
			if e == nil && optionalPath().MatchString(path+"/"+key) {
				delete(v, key)
			}
		}
	case []any:
		for i, e := range v {
			v[i] = tidy(e, path+"/"+strconv.Itoa(i))
		}

		if setPath().MatchString(path) {
			return dropRepetitions(v)
		}
	case int, float64:
		if quantityPath().MatchString(path) {
			return fmt.Sprint(v)
		}
	case string:
		switch {
		case intPath().MatchString(path):
			return castValue(v, asInt)
		case floatPath().MatchString(path):
			return castValue(v, asFloat)
		case boolPath().MatchString(path):
			return castValue(v, asBool)
		}
	}

	return v
}

// dropRepetitions keeps the last of equal lines, since of A=1, A=2 and A=1 the last counts.
func dropRepetitions(list []any) []any {
	seen := map[string]bool{}
	slices.Reverse(list)
	list = slices.DeleteFunc(list, func(e any) bool {
		line, ok := e.(string)
		repeated := ok && seen[line]
		seen[line] = seen[line] || ok
		return repeated
	})
	slices.Reverse(list)
	return list
}
