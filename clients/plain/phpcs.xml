<?xml version="1.0"?>
<ruleset>
  <rule ref="PSR12">
    <!-- Each example is one file to copy, and the tests are scripts. -->
    <exclude name="PSR1.Classes.ClassDeclaration.MultipleClasses"/>
    <exclude name="PSR1.Files.SideEffects"/>
  </rule>
  <rule ref="Generic.PHP.RequireStrictTypes"/>
  <rule ref="Generic.CodeAnalysis.UnusedFunctionParameter"/>
</ruleset>
