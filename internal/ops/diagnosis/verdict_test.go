package diagnosis

import (
	"os"
	"regexp"
	"testing"
)

func TestRows_HaveEachKindOfNoticeOnce(t *testing.T) {
	source, err := os.ReadFile("notice.go")
	if err != nil {
		t.Fatal(err)
	}
	kinds := regexp.MustCompile(`NoticeKind = "(\w+)"`).FindAllStringSubmatch(string(source), -1)
	for _, kind := range kinds {
		if r := NoticeKind(kind[1]).row(); r.level == "" || r.stopsImages && (r.health == "" || r.onlyIfLate || !r.state.StopsImages()) {
			t.Errorf("the row of %s is %+v", kind[1], r)
		}
	}
	if len(kinds) != len(rows) {
		t.Errorf("there are %d kinds and %d rows", len(kinds), len(rows))
	}
}
