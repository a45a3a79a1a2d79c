package netns

import (
	"errors"
	"os"
	"strconv"
	"strings"
)

// CountConnections returns how many TCP connections, of both families, were ever made to and from the namespace at
// path. An attempt that was refused does not count.
func CountConnections(path string) (accepted, opened uint64, err error) {
	ns, err := Open(path)
	if err != nil {
		return 0, 0, err
	}
	defer ns.Close()

	var snmp []byte
	err = ns.Do(func() (err error) {
		snmp, err = os.ReadFile("/proc/thread-self/net/snmp")
		return err
	})
	if err != nil {
		return 0, 0, err
	}

	counters := parseTCPCounters(string(snmp))
	accepted, isKnown := counters["PassiveOpens"]
	if !isKnown {
		return 0, 0, errors.New("the kernel has no counters for TCP")
	}

	attempts := counters["ActiveOpens"]
	return accepted, attempts - min(attempts, counters["AttemptFails"]), nil
}

// parseTCPCounters reads the two lines about TCP, of which the first has the names.
func parseTCPCounters(snmp string) map[string]uint64 {
	var names []string
	counters := map[string]uint64{}
	for line := range strings.Lines(snmp) {
		rest, isTCP := strings.CutPrefix(line, "Tcp:")
		if !isTCP {
			continue
		}
		if names == nil {
			names = strings.Fields(rest)
			continue
		}

		for i, value := range strings.Fields(rest) {
			if n, err := strconv.ParseUint(value, 10, 64); err == nil && i < len(names) {
				counters[names[i]] = n
			}
		}
	}
	return counters
}
