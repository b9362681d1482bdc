AllCops:
  TargetRubyVersion: 3.1
  NewCops: enable
  SuggestExtensions: false
Style/StringLiterals:
  EnforcedStyle: double_quotes
Style/HashSyntax:
  EnforcedShorthandSyntax: either
Naming/BlockForwarding:
  Enabled: false
Metrics/MethodLength:
  Max: 12
