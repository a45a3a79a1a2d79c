package cron

import (
	"strconv"
	"strings"

	"shoal.dev/shoal/internal/lib/timespec"
)

var weekdays = map[string]int{
	"sun": 0, "mon": 1, "tue": 2, "wed": 3, "thu": 4, "fri": 5, "sat": 6,
	"0": 0, "1": 1, "2": 2, "3": 3, "4": 4, "5": 5, "6": 6, "7": 7,
}

// Plain returns a schedule in the spelling that the library reads: Sunday is 0, and an interval has no
// days. It keeps a CRON_TZ, which has no such spelling, and what it does not understand.
func Plain(text string) string {
	fields := strings.Fields(text)
	if len(fields) > 0 && zoneOf(fields[0]) != "" {
		return strings.TrimSpace(fields[0] + " " + plainFields(fields[1:]))
	}
	return plainFields(fields)
}

// zoneOf returns the zone of a field such as CRON_TZ=Europe/Berlin, or "".
func zoneOf(field string) string {
	if name, zone, _ := strings.Cut(field, "="); name == "CRON_TZ" || name == "TZ" {
		return zone
	}
	return ""
}

func plainFields(fields []string) string {
	if len(fields) > 0 && strings.HasPrefix(fields[0], "@") {
		fields[0] = strings.ToLower(fields[0])
	}

	switch {
	case len(fields) == 2 && fields[0] == "@every":
		fields[1] = timespec.Plain(fields[1])
	case len(fields) == 5:
		days := strings.Split(fields[4], ",")
		for i := range days {
			days[i] = plainWeekdays(days[i])
		}
		fields[4] = strings.Join(days, ",")
	}

	return strings.Join(fields, " ")
}

// plainWeekdays lists the days of a range that ends on Sunday, such as 5-7, SAT-SUN or 7.
func plainWeekdays(text string) string {
	days, stepText, hasStep := strings.Cut(strings.ToLower(text), "/")
	from, to, isRange := strings.Cut(days, "-")
	if !isRange {
		to = from
	}

	first, ok := weekdays[from]
	endsOnSunday := to == "7" || first > 0 && (to == "sun" || to == "0")
	step, err := strconv.Atoi(stepText)
	if !hasStep {
		step, err = 1, nil
	}
	if !ok || !endsOnSunday || err != nil || step < 1 {
		return text
	}

	var list []string
	for day := first; day <= 7; day += min(step, 8) {
		list = append(list, strconv.Itoa(day%7))
	}
	return strings.Join(list, ",")
}
