package rules

import "testing"

func TestDecodeValue_FollowsTheEscapeSequences(t *testing.T) {
	const undecodable = "an error"
	for _, c := range []struct{ declaration, content, want string }{
		{"ISO_IR 203", "\xc9tude \xbd ", "Étude œ"},
		{`\ISO 2022 IR 203`, "\x1b-b\xa4", "€"},
		{`ISO 2022 IR 6\ISO 2022 IR 87`, "\x1b$B<#83\x1b(B MRI", "治験 MRI"},
		{`ISO 2022 IR 6\ISO 2022 IR 87`, "\x1b$B<# 83 ", "治 験"},
		{`ISO 2022 IR 13¥ISO 2022 IR 87`, "\xd4\xcf\xc0\xde^\xc0\xdb\xb3=\x1b$B;3ED\x1b(J^\x1b$BB@O:\x1b(J", "ﾔﾏﾀﾞ^ﾀﾛｳ=山田^太郎"},
		{`\ISO 2022 IR 87\ISO 2022 IR 159`, "\x1b$(Dl?\x1b$B30\x1b(B", "鷗外"},
		{`ISO 2022 IR 6\ISO 2022 IR 149`, "Hong=\x1b$)C\xc8\xab^\x1b$)C\xb1\xe6\xb5\xbf", "Hong=홍^길동"},
		{`ISO 2022 IR 6\ISO 2022 IR 149`, "\xc8\xab", "홍"},
		{`ISO 2022 IR 6 \ISO 2022 IR 58`, "\x1b$)A\xd5\xc5", "张"},
		{`ISO 2022 IR 100\ISO 2022 IR 144`, "\xc9 \x1b-L\xb8\xd2\xd0\xdd^\xc9", "É Иван^É"},
		{`ISO 2022 IR 6\unknown`, "Knee", "Knee"},
		{`ISO 2022 IR 6\unknown`, "\xc9", undecodable},
		{`ISO 2022 IR 6\ISO 2022 IR 87`, "\x1b$Q<#", undecodable},
		{`ISO 2022 IR 6\ISO 2022 IR 87`, "\x1b$B<", undecodable},
	} {
		sets := declaredSets(c.declaration)
		got, err := decodeValue([]byte(c.content), sets, true)
		if err != nil {
			got = undecodable
		}
		if got != c.want || !isGarbledByOrthanc(sets) {
			t.Errorf("%q in %s is %q, want %q, or it is left to Orthanc", c.content, c.declaration, got, c.want)
		}
	}
}

func TestDecodeValue_KeepsTheSetInADescription(t *testing.T) {
	if got, _ := decodeValue([]byte("\x1b-L\xb8^\xb8"), []string{"100", "144"}, false); got != "И^И" {
		t.Errorf("the text is %q", got)
	}
}

func TestIsGarbledByOrthanc_LeavesTheUsualSetsToOrthanc(t *testing.T) {
	for _, declaration := range []string{"", "ISO_IR 100", "ISO_IR 192", `\ISO 2022 IR 87`, ` \ISO 2022 IR 149`, `ISO_IR 192\ISO_IR 100`} {
		if isGarbledByOrthanc(declaredSets(declaration)) {
			t.Errorf("%q is not left to Orthanc", declaration)
		}
	}
}
