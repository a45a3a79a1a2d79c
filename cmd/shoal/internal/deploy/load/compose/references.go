package compose

import (
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"

	"shoal.dev/shoal/internal/lib/text"
)

// referenceKeys lists the keys of an entry in a service's secrets or configs.
var referenceKeys = []string{"source", "target", "uid", "gid", "mode"}

// checkReferenceKeys reports the unknown keys in a service's secrets or configs. Compose refuses them, but docker/cli
// skips them, so a misspelled target would silently put the file in another place.
func (a *adapter) checkReferenceKeys(service, section string, references any) {
	for i, reference := range asList(references) {
		for _, key := range slices.Sorted(maps.Keys(mappingOf(reference))) {
			if slices.Contains(referenceKeys, key) || strings.HasPrefix(key, "x-") {
				continue
			}

			advice := "the keys are " + text.List(referenceKeys)
			if nearest := text.Nearest(key, referenceKeys); text.IsNear(key, nearest) {
				advice = "did you mean " + nearest + "?"
			}

			path := []string{"services", service, section, strconv.Itoa(i), key}
			if a.IsComposeMode {
				a.refuse(fmt.Sprintf("%s is an unknown key: %s", strings.Join(path, "."), advice), path[1:]...)
			} else {
				a.warnIgnored(advice, path...)
			}
		}
	}
}
