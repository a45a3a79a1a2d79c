package doctor

import (
	"context"
	"fmt"
	"time"
)

func (h *Host) checkClock(_ context.Context, f *Facts) []Finding {
	const check = "clock"
	const remedy = "timedatectl set-ntp true"

	var worst *Clock
	for i, c := range f.Clocks {
		if worst == nil || c.Offset.Abs() > worst.Offset.Abs() {
			worst = &f.Clocks[i]
		}
	}

	comparison := "no manager to compare with"
	if worst != nil {
		comparison = fmt.Sprintf("%s off that of %s", worst.Offset.Abs().Round(time.Millisecond), worst.Host)
		if worst.Offset.Abs() > f.MaxOffset {
			return finding(check, Failure, remedy,
				"%s, more than %s: certificates and the order of logs suffer", comparison, f.MaxOffset)
		}
	}

	switch ok, err := h.ClockSynced(); {
	case err != nil:
		return finding(check, Warning, "timedatectl", "cannot tell whether it is synchronized: %s; %s", err, comparison)
	case !ok:
		return finding(check, Warning, remedy, "not synchronized, according to the kernel; %s", comparison)
	}

	return okFinding(check, "synchronized; %s", comparison)
}
