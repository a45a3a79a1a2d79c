package local

import (
	"fmt"
	"maps"
	"slices"
	"strings"
)

// OptionWarning names the options of a bridge network that have no effect, or returns "".
func OptionWarning(name string, options map[string]string) string {
	known := slices.Concat(
		[]string{optionBridge, optionICC, optionMasquerade, optionHostBinding, optionMTU, optionPrefix},
		[]string{optionInhibit, optionTrusted},
		slices.Collect(maps.Values(optionGatewayMode)), slices.Collect(maps.Values(optionHostIP)))

	unknown := slices.DeleteFunc(slices.Sorted(maps.Keys(options)), func(key string) bool {
		return slices.Contains(known, key)
	})
	if len(unknown) == 0 {
		return ""
	}
	return fmt.Sprintf("these options have no effect on the bridge network %s: %s", name, strings.Join(unknown, ", "))
}
