package report

import "testing"

func TestDoctor_NamesAServerWithSeveralURLs(t *testing.T) {
	const differs = "the Url of server a differs: https://live on #1; https://test on #2"
	for name, c := range map[string]struct {
		fleet []StatusResult
		want  string
	}{
		"gossip":           {fleetOf("gossip/live gossip/live gossip/test"), "the Url of server archive differs: https://pacs/live on #1, #2; https://pacs/test on #3"},
		"Redis":            {redisFleetWith("a:live:1 a:test:1"), differs},
		"unshared tokens":  {redisFleetWith("a:live: a:test:"), differs},
		"several servers":  {redisFleetWith("a:live:1,b:x:1,c:z:1 a:test:1,b:y:1,c:z:1"), differs + ", and the Url also differs for b"},
		"another spelling": {redisFleetWith("a:live:1 a:LIVE/:1"), ""},
		"case of the path": {redisFleetWith("a:x/p:1 a:x/P:1"), "the Url of server a differs: https://x/p on #1; https://x/P on #2"},
		"another name":     {redisFleetWith("a:live:1 b:test:1"), ""},
		"no fleet":         {fleetOf("memory/live memory/test"), ""},
	} {
		t.Run(name, func(t *testing.T) { wantCaveat(t, c.fleet, c.want) })
	}
}
